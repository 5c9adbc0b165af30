// The callers of an application in JavaScript, which answer the lines of runs.py.
import { createInterface } from 'node:readline';

/** `call` takes a function's name, a run's ID and its input. It starts the run, and returns its result. */
export async function serve(call) {
  for await (const line of createInterface({ input: process.stdin })) {
    const [name, runs, callers, prefix, firstInput] = line.split(' ');
    const results = Array(Number(runs));
    const numbers = results.keys();
    const repeat = async () => {
      for (const at of numbers) results[at] = await call(name, `${prefix}-${at}`, Number(firstInput) + at);
    };
    await Promise.all(Array.from({ length: Number(callers) }, repeat));
    console.log(JSON.stringify(results));
  }
}
