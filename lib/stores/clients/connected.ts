import { configInvalid } from '../../errors.ts'

/** A client that `openStore` has made, of whichever package is installed. */
export interface Connected<Client> {
  readonly client: Client
  close(): Promise<void>
}

/**
 * For `import(…).catch`: a package that is not installed is `undefined`. (Bundlers, too, forgive an import that is caught so.) What the package
 * itself lacks is an error.
 */
export const ifMissing =
  (name: string) =>
  (error: unknown): undefined => {
    const { code, message } = error as { readonly code?: unknown; readonly message?: unknown }
    if (code !== 'ERR_MODULE_NOT_FOUND' || !String(message).includes(`'${name}'`)) throw error
  }

export function notInstalled(database: string, packages: string): never {
  throw configInvalid('url', `names ${database}, and no client for it is installed here. Run: npm install ${packages}`)
}
