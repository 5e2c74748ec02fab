/** Runs before each test file that shares its process: our modules are loaded anew, and only the packages stay. */
import { vi } from 'vitest'

vi.resetModules()
vi.restoreAllMocks()
vi.unstubAllEnvs()
vi.unstubAllGlobals()
vi.useRealTimers()
