// The services of a process for workers: modules, signals and contexts. A browser has none of them.

import type * as asyncHooks from 'node:async_hooks';
import type * as workerThreads from 'node:worker_threads';

const STOPS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
/** Signals within this time are one request to stop. A launcher passes on a signal that its whole group has got. */
const REPEAT_MS = 1000;
/** Time in which a program without a listener of its own can end after its workers, before their signal ends it. */
const EXIT_MS = 5000;

type Modules = { 'node:async_hooks': typeof asyncHooks; 'node:worker_threads': typeof workerThreads };

export function builtIn<Name extends keyof Modules>(name: Name): Modules[Name] | undefined {
  return globalThis.process?.getBuiltinModule?.(name) as Modules[Name] | undefined;
}

/** Returns a function that runs code with the present values of each `AsyncLocalStorage`, and keeps no change. */
export function presentContext(): <T>(code: () => T) => T {
  return builtIn('node:async_hooks')?.AsyncLocalStorage.snapshot() ?? ((code) => code());
}

/** Returns whether an error of `node:child_process` says that a stopping signal has ended the child. */
export function wasStopped(error: unknown): boolean {
  return STOPS.includes(Object(error).signal);
}

const listeners = new Set<() => void>();
let countedAt = -Infinity;
/** A signal that would have ended the process without the workers. */
let deferred: string | undefined;

const handlers = STOPS.map((signal) => {
  const handle = () => {
    const isAlone = process.listenerCount(signal) === 1;
    // A program that handles SIGHUP means something else by it, such as a reload.
    if (signal === 'SIGHUP' && !isAlone) return;
    if (isAlone) deferred ??= signal;
    if (performance.now() - countedAt < REPEAT_MS) return;
    countedAt = performance.now();
    for (const listener of listeners) listener();
  };
  return [signal, handle] as const;
});

/** Calls `listener` for each request to stop, until the returned function is called. */
export function onTermination(listener: () => void): () => void {
  if (!globalThis.process?.versions?.node) return () => {};
  if (listeners.size === 0) {
    countedAt = -Infinity;
    // The first listener still counts those that were added with `once`.
    for (const [signal, handle] of handlers) process.prependListener(signal, handle);
  }
  listeners.add(listener);
  return () => {
    listeners.delete(listener);
    if (listeners.size > 0) return;
    for (const [signal, handle] of handlers) process.off(signal, handle);
    const signal = deferred;
    deferred = undefined;
    if (signal) Object(setTimeout(() => process.kill(process.pid, signal), EXIT_MS)).unref?.();
  };
}
