/** Below this, gzip saves nothing that anybody pays for. */
const GZIP_ABOVE_BYTES = 1024
/** Above this, gzip leaves the event loop alone: others' renewals are waiting there. */
const GZIP_ASYNC_ABOVE_BYTES = 262_144
/** What a result may unfold to: a damaged or hostile record must not fill the memory. */
export const MAX_PLAIN_BYTES = 67_108_864

export interface Packed {
  readonly gzipped: boolean
  readonly bytes: Uint8Array
}

export async function pack(plain: Uint8Array): Promise<Packed> {
  if (plain.byteLength > GZIP_ABOVE_BYTES) {
    const bytes = await compress(plain)
    if (bytes.byteLength < plain.byteLength) return { gzipped: true, bytes }
  }
  return { gzipped: false, bytes: plain }
}

/** @throws Error of zlib when the bytes are damaged or unfold to more than `MAX_PLAIN_BYTES` */
export async function unpack({ gzipped, bytes }: Packed): Promise<Uint8Array> {
  // A copy: a codec that takes their `buffer` would find others' results in Node's pool.
  return new Uint8Array(gzipped ? await expand(bytes) : bytes)
}

/**
 * While `decode` runs, `toString()` of the bytes and of their parts makes a text, and no list of numbers. Afterwards they act as plain
 * ones, which the first result had. No `Buffer` would do: its `slice()` does not copy.
 */
export async function decodeWithText(bytes: Uint8Array, decode: (bytes: Uint8Array) => unknown): Promise<unknown> {
  let isDecoding = true
  const withText = (part: Uint8Array): Uint8Array => Object.defineProperties(part, members)
  const members: PropertyDescriptorMap = {
    toString: {
      value(this: Uint8Array, ...args: Parameters<Buffer['toString']>) {
        return isDecoding ? Buffer.from(this.buffer, this.byteOffset, this.length).toString(...args) : this.join()
      },
    },
  }
  for (const name of ['subarray', 'slice', 'map', 'filter'] as const)
    members[name] = {
      value(this: Uint8Array, ...args: unknown[]) {
        return withText(Reflect.apply(Uint8Array.prototype[name], this, args))
      },
    }
  try {
    return await decode(withText(bytes))
  } finally {
    isDecoding = false
  }
}

/** Loaded with the first result that needs it: most never do, and it costs every cold start milliseconds. A snapshot or a cache of bytecode has no `import()`. */
const loadZlib = (): typeof import('node:zlib') => process.getBuiltinModule('node:zlib')

async function compress(plain: Uint8Array): Promise<Uint8Array> {
  const { gzip, gzipSync } = loadZlib()
  if (plain.byteLength <= GZIP_ASYNC_ABOVE_BYTES) return gzipSync(plain)
  return new Promise((resolve, reject) => gzip(plain, (error, bytes) => (error ? reject(error) : resolve(bytes))))
}

async function expand(bytes: Uint8Array): Promise<Uint8Array> {
  const { gunzip, gunzipSync } = loadZlib()
  const limit = { maxOutputLength: MAX_PLAIN_BYTES }
  if (bytes.byteLength <= GZIP_ASYNC_ABOVE_BYTES) return gunzipSync(bytes, limit)
  return new Promise((resolve, reject) => gunzip(bytes, limit, (error, plain) => (error ? reject(error) : resolve(plain))))
}
