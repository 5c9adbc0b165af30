// The client for Quorate's HTTP API. This entry point needs only web standards.

export { Client, type ClientOptions, type Contract, type Login } from './client.js';
export type { Fetch } from './connector.js';
export type { Consumer, ConsumerOptions, Delivery } from './consumer.js';
export type {
  DelayedChanged,
  DelayedCounts,
  DelayedRecord,
  IfWaiting,
  PagingOptions,
  Schedule,
  ScheduleStored,
  ScheduleTimes,
} from './delayed.js';
export type {
  DurableFunction,
  FunctionOptions,
  FunctionWorker,
  FunctionWorkerOptions,
  RunListOptions,
} from './durable.js';
export type { Election, Leader, Leadership } from './election.js';
export { type Bytes, type Integer, toBytes } from './encoding.js';
export { type Applied, type Code, hasCode, isTemporary, type Problem, QuorateError } from './errors.js';
export type {
  Flow,
  FlowChange,
  FlowSettings,
  JobKey,
  JobKeyListOptions,
  JobKeyPage,
  JobRate,
  KeyCancelled,
  KeyLimits,
  PauseOptions,
  QueueFlow,
  WaitReason,
} from './flow.js';
export type {
  Group,
  GroupSummary,
  JobChanged,
  JobListOptions,
  JobPage,
  JobQueue,
  JobQueues,
  JobState,
  LettersReturned,
  ListedJob,
  Taken,
  TakeOptions,
  UnavailablePartition,
} from './group.js';
export type { Content, Entry, Item, KeyVersion, Lookup } from './items.js';
export type { Job } from './job.js';
export type { Keyspace, ListOptions, Page, Written } from './keyspace.js';
export type { Lease, LeaseOptions } from './lease.js';
export type { Lock, LockOptions } from './lock.js';
export type { Mirror, MirrorOptions } from './mirror.js';
export type { Guarantee, Receipt } from './receipt.js';
export type { Due, NewRecord, RecordContent, RecordPosition, StreamRecord } from './records.js';
export type { Child, FunctionBody, Run, Step, StepOptions } from './replay.js';
export type { CallOptions, ConditionalOptions, ReadOptions, WriteOptions } from './request.js';
export type { RangeOptions, Transaction } from './run.js';
export {
  Cancelled,
  type FunctionInfo,
  type FunctionName,
  type NewRun,
  Reject,
  RunCancelled,
  type RunChanged,
  type RunDetails,
  RunFailed,
  type RunKey,
  type RunName,
  type RunState,
  type RunStatus,
  type RunStep,
  StepFailed,
  WaitTimeout,
} from './runs.js';
export type { Session } from './session.js';
export type { Appended, RecordOptions, RecordPage, Stream, StreamInfo } from './stream.js';
export type { OpenTelemetry } from './trace.js';
export type { BranchResult, OperationResult, Transacted } from './transact.js';
export type { TransactionOptions } from './transaction.js';
export { tupleKey, tupleParts } from './tuple.js';
export * as txn from './txn.js';
export type { Counter, Field, MapValue, Result, ScoreOptions, SetValue, Siblings, SortedSet } from './values.js';
export type { Change, KeyEvent, Watch, WatchOptions } from './watch.js';
export type { JobName, JobToken } from './work.js';
export type { Handler, Worker, WorkerOptions } from './worker.js';
