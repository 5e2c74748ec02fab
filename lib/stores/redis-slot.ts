const SLOTS = 16_384

/** The CRC16 (XMODEM) of the key, or of its hash tag: "Redis cluster specification", key distribution model. */
export function slotOf(key: string): number {
  let crc = 0
  for (const byte of Buffer.from(/^[^{]*\{([^}]+)\}/.exec(key)?.[1] ?? key)) {
    crc ^= byte << 8
    for (let bit = 0; bit < 8; bit++) crc = (crc << 1) ^ (crc & 0x8000 ? 0x11021 : 0)
  }
  return crc % SLOTS
}
