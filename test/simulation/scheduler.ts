import { nextTick } from 'node:process'

/** Virtual time. Tasks run in the order of their times; tasks of the same time in the order in which they were added. */
export class Scheduler {
  #heap: Task[] = []
  #sequence = 0
  now = 0
  ran = 0

  after(ms: number, run: () => void): void {
    this.#push({ at: this.now + Math.max(0, ms), sequence: this.#sequence++, run })
  }

  get next(): number {
    return this.#heap[0]?.at ?? Number.POSITIVE_INFINITY
  }

  /**
   * Runs task after task until `isOver` returns true after one of them. All promises that a task settles are handled before the next
   * one. Rejects if a task throws.
   */
  run(isOver: () => boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      const settled = Promise.resolve()
      const step = (): void => {
        try {
          if (isOver()) resolve()
          else {
            this.#runNext()
            // When the promise queue is empty, the tick queue is next. Nothing in the simulation waits for anything else.
            void settled.then(drained)
          }
        } catch (error) {
          reject(error)
        }
      }
      const drained = (): void => nextTick(step)
      drained()
    })
  }

  #runNext(): void {
    const task = this.#pop()
    if (!task) return
    this.now = task.at
    this.ran++
    task.run()
  }

  #push(task: Task): void {
    const heap = this.#heap
    let at = heap.push(task) - 1
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!isBefore(task, heap[parent] as Task)) break
      heap[at] = heap[parent] as Task
      at = parent
    }
    heap[at] = task
  }

  #pop(): Task | undefined {
    const heap = this.#heap
    const first = heap[0]
    const last = heap.pop()
    if (!first || !last || first === last) return first
    let at = 0
    for (;;) {
      let child = 2 * at + 1
      if (child >= heap.length) break
      if (child + 1 < heap.length && isBefore(heap[child + 1] as Task, heap[child] as Task)) child++
      if (!isBefore(heap[child] as Task, last)) break
      heap[at] = heap[child] as Task
      at = child
    }
    heap[at] = last
    return first
  }
}

interface Task {
  readonly at: number
  readonly sequence: number
  readonly run: () => void
}

const isBefore = (a: Task, b: Task): boolean => a.at < b.at || (a.at === b.at && a.sequence < b.sequence)
