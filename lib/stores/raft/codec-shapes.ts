import { choice, type Format } from './codec-values.ts'

export interface Optional<T> {
  readonly optional: Format<T>
}
export const optional = <T>(format: Format<T>): Optional<T> => ({ optional: format })

/** A format for each field of `T`, the optional ones too: so a new field does not compile until it has one. */
export type Fields<T> = {
  readonly [Name in keyof Required<T>]: undefined extends T[Name] ? Optional<Exclude<T[Name], undefined>> : Format<T[Name]>
}

type Loose = Record<string, unknown>

/**
 * A bit for each optional field that is there, then the fields in their order. An optional field that is added at the end leaves
 * older bytes readable, and older readers refuse it.
 */
export function struct<T>(table: NoInfer<Fields<T>>): Format<T> {
  let bits = 0
  const fields = Object.entries(table as Record<string, Format<unknown> | Optional<unknown>>).map(([name, field]) =>
    'optional' in field ? { name, bit: 1 << bits++, format: field.optional } : { name, bit: 0, format: field },
  )
  const optionals = fields.filter(({ bit }) => bit !== 0)
  return {
    write(out, value) {
      let present = 0
      for (const { name, bit } of optionals) if ((value as Loose)[name] !== undefined) present |= bit
      out.varint(present)
      for (const { name, bit, format } of fields) if ((present & bit) === bit) format.write(out, (value as Loose)[name])
    },
    read(from) {
      const present = from.varint()
      if (present >= 1 << bits) throw new RangeError('a field is unknown')
      const value: Loose = {}
      for (const { name, bit, format } of fields) if ((present & bit) === bit) value[name] = format.read(from)
      return value as T
    },
  }
}

type Having<T, Tag extends keyof T, Name> = T extends unknown ? (Name extends T[Tag] ? Omit<T, Tag> : never) : never

/** A discriminated union: the position of the variant, then its fields. Add new variants at the end. */
export function union<T extends Record<Tag, string>, Tag extends string>(
  tag: Tag,
  table: { readonly [Name in T[Tag]]: Fields<Having<T, Tag, Name>> },
): Format<T> {
  const names = choice(...Object.keys(table))
  const variants = new Map(Object.entries(table).map(([name, fields]) => [name, struct<Loose>(fields as Fields<Loose>)]))
  return {
    write(out, value) {
      names.write(out, value[tag])
      variants.get(value[tag])?.write(out, value)
    },
    read(from) {
      const name = names.read(from)
      const value = variants.get(name)?.read(from) as Loose
      value[tag] = name
      return value as T
    },
  }
}

export function either<A, B>(isFirst: (value: A | B) => value is A, first: Format<A>, second: Format<B>): Format<A | B> {
  const formats = choice(first, second as unknown) as Format<Format<A | B>>
  return {
    write(out, value) {
      const format = (isFirst(value) ? first : second) as Format<A | B>
      formats.write(out, format)
      format.write(out, value)
    },
    read: (from) => formats.read(from).read(from),
  }
}

export function list<T>(item: Format<T>): Format<readonly T[]> {
  return {
    write(out, values) {
      out.varint(values.length)
      for (const value of values) item.write(out, value)
    },
    read(from) {
      const values: T[] = []
      for (let left = from.varint(); left > 0; left--) values.push(item.read(from))
      return values
    },
  }
}

/** By way of its entries, so that `__proto__` is a name like any other. */
export function dictionary<T>(item: Format<T>): Format<{ readonly [name: string]: T }> {
  const entries = list<[string, T]>({
    write(out, [name, value]) {
      out.text(name)
      item.write(out, value)
    },
    read: (from) => [from.text(), item.read(from)],
  })
  return {
    write: (out, value) => entries.write(out, Object.entries(value)),
    read: (from) => Object.fromEntries(entries.read(from)),
  }
}
