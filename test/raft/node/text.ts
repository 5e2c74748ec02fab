/** Payloads and replies as text. */
export const bytes = (value: string): Uint8Array => new TextEncoder().encode(value)

export const text = (value: Uint8Array): string => new TextDecoder().decode(value)
