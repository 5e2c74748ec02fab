import { BaseSequencer, type TestSpecification } from 'vitest/node'

/** Short files whose tests take long: they start programs, or many worlds. */
const SLOW = /\/test\/(scripts|package|demo|integration|infra|simulation|conformance|server)\//

/** On a new machine vitest takes the largest files first, and the run would end with a slow one and an idle core. */
export class SlowFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rank = ({ moduleId }: TestSpecification): number => (SLOW.test(moduleId) ? 0 : 1)
    return (await super.sort(files)).sort((a, b) => rank(a) - rank(b))
  }
}
