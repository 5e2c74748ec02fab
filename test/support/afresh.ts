/** Runs before each test file that shares its process: the tests' modules are loaded anew; the packages and `lib/` stay. */
import { vi } from 'vitest'

vi.resetModules()
vi.restoreAllMocks()
vi.unstubAllEnvs()
vi.unstubAllGlobals()
vi.useRealTimers()
