export { fetchIdempotency } from './fetch.ts'
export { type HttpAnswer, httpIdempotency } from './lambda.ts'
export { type HttpIdempotencyOptions, isFinalStatus, type ProblemStatuses } from './options.ts'
