export { rowsConformance } from './conformance/rows.ts'
export { storeConformance } from './conformance/suite.ts'
export type { ConformanceOptions, Connection, Counters, DefineCase, Need, StoreUnderTest } from './conformance/trial.ts'
export {
  ConnectionBroken,
  type Fault,
  type FaultyStore,
  type FaultyStoreOptions,
  faultyStore,
  type Ghost,
  type Held,
  type RequestType,
  Throttled,
  Wire,
} from './faulty-store.ts'
