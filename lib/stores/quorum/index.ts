export { type AdmitOptions, type Admitted, admitMembers } from './admit.ts'
export { type QuorumOptions, type QuorumStoreOptions, quorumRows, quorumStore } from './store.ts'
