// The types of quorate.mjs. SPDX-License-Identifier: Apache-2.0

/** Expected versions other than a stream's last version. */
export const NO_STREAM: -1, ANY: -2, STREAM_EXISTS: -4;

/** The default of a client's type parameter, which maps each type of event to its data. */
export type AnyEvents = Record<string, any>;

type TypeOf<E> = keyof E & string;
// An event may leave out its data only if the map allows undefined.
type DataOf<D> = undefined extends D ? { data?: D } : { data: D };

/** An event to append. */
export type NewEvent<E = AnyEvents> = { [T in TypeOf<E>]: { type: T } & DataOf<E[T]> }[TypeOf<E>] & {
  /** Unique in the store. Default: a random one. */
  id?: string;
  /** Bytes, instead of data. */
  data_base64?: string;
  metadata?: object;
  tags?: readonly string[];
  /** When the event happened, if it comes from elsewhere. */
  time?: string | Date;
};

/** What a value has become when it is read: JSON has no dates, sets or maps, and one kind of number. */
export type Stored<T> = unknown extends T ? T
  : T extends string | number | boolean | null | undefined ? T
  : T extends bigint ? bigint | number
  : T extends { toJSON(): infer J } ? J
  : T extends ReadonlyMap<unknown, infer V> ? Record<string, Stored<V>>
  : T extends ReadonlySet<infer V> ? Stored<V>[]
  : { [K in keyof T]: Stored<T[K]> };

/** A stored event. A test of its type narrows its data. */
export type Event<E = AnyEvents> = { [T in TypeOf<E>]: { type: T; data: Stored<E[T]> } }[TypeOf<E>] & {
  id: string;
  stream: string;
  version: number;
  position: number;
  /** In RFC 3339. Its writer may have chosen it. */
  time: string;
  /** When the store took the event, if its writer has chosen the time. */
  taken?: string;
  data_base64?: string;
  metadata?: Record<string, unknown>;
  tags?: string[];
  /** The store's incarnation. Save it with a position. */
  incarnation?: number;
  /** Of an event from follow. Save it, and pass it to follow to resume. */
  checkpoint?: string;
  attempt?: number;
};

interface Delivered {
  store: string;
  incarnation: number;
  /** The number of this delivery, from 1. */
  attempt: number;
  /** The time to which the event was postponed, if it was. */
  due?: string;
  /** How often the cluster was recovered, if ever. A recovery may give the positions of lost events to others. */
  recoveries?: number;
}

/** An event that consume passes to its handler. */
export type Delivery<E = AnyEvents> = Event<E> & Delivered;

/** Says that a stream (`stream` is the SHA-256 of its name) or a whole store is erased. */
export type Erasure = Notice<"$erased"> | Notice<"$dropped">;

interface Notice<Type> extends Delivered {
  type: Type;
  position: 0;
  id: string;
  stream: string;
  time: string;
  /** Of $erased: the number of the erasure. */
  erasure?: number;
  /** Of $dropped. */
  data?: { incarnation: number };
}

/** Selects the events that match any of the items. */
export type Query<E = AnyEvents> = { all: true } | {
  items: readonly {
    types?: readonly TypeOf<E>[];
    type_prefixes?: readonly string[];
    tags?: readonly string[];
    stream_prefixes?: readonly string[];
  }[];
};

/** A stream is at a version, or no event after a position matches a query. */
export type Condition<E = AnyEvents> = { stream: string; version: number } | { query: Query<E>; after?: number };

export interface Selection<E = AnyEvents> {
  /** Default: all streams. */
  stream?: string;
  /** Names, or prefixes that end in `*`. */
  streams?: readonly string[];
  query?: Query<E>;
  /** Begin after this position of the store. */
  after?: number;
  /** Begin at this version of the stream. */
  from?: number;
  /** The incarnation in which after or from was saved. */
  incarnation?: number;
  from_time?: string | Date;
  signal?: AbortSignal;
}

export interface ReadSelection<E = AnyEvents> extends Selection<E> {
  /** The size of a page. The read continues after it. */
  limit?: number;
  backward?: boolean;
  wait_ms?: number;
  consistency?: "linearizable" | "local";
  min_position?: number;
}

export interface Appended {
  first_version: number;
  version: number;
  first_position: number;
  position: number;
  /** The events were written earlier. */
  duplicate: boolean;
  ids: string[];
}

/** The functions may be called several times, and must have no side effects. */
export interface Decision<E, S, More = {}> {
  /** Returns a new state, for when there are no events. */
  initial: () => S;
  /** Returns the state after an event. */
  evolve: (state: S, event: Event<E>) => S;
  /** Returns the events to append, or throws to refuse. */
  decide: (state: S) => readonly (NewEvent<E> & More)[] | Promise<readonly (NewEvent<E> & More)[]>;
  /** How often to decide while other clients keep writing. Default: 30. */
  attempts?: number;
  /** Of the event that has caused the decision. If the store was recreated since, nothing is written. */
  incarnation?: number;
  signal?: AbortSignal;
}

export interface QueryDecision<E, S> extends Decision<E, S, { stream?: string }> {
  /** Selects the events that the decision depends on, in any stream. */
  query: Query<E>;
  /** The stream of the new events that name none. */
  stream?: string;
}

export interface Decided<E, S> {
  /** Of update: with the new events. Of decide: without them. */
  state: S;
  /** The events that were appended. */
  events: (NewEvent<E> & { id: string })[];
  /** The events were written by an earlier try, or by an earlier call with the same ids. */
  duplicate: boolean;
  /** A read model that has reached this position has the decision and its causes. */
  position: number;
}

export interface SubscriptionConfig<E = AnyEvents> {
  query?: Query<E>;
  from_time?: string | Date;
  /** Only for one store without erasures. */
  after?: number;
  /** Only for one store without erasures. */
  from_end?: boolean;
  ack_wait_ms?: number;
  max_in_flight?: number;
  max_attempts?: number;
  backoff_ms?: number;
  max_backoff_ms?: number;
  ordered?: boolean;
  description?: string;
}

export interface ConsumeOptions<E = AnyEvents> {
  /** Creates the subscription, or gives an existing one these settings. */
  create?: SubscriptionConfig<E>;
  /** How many events a fetch gets, and for a pattern at most concurrency. Default: 10. */
  limit?: number;
  /** How many stores of a pattern are handled at once. Default: 8. */
  concurrency?: number;
  /** Gets the handler's errors, outages and stuck stores. Default: console.warn. If it throws, consume ends. */
  onError?: (error: unknown, event?: Delivery<E> | Erasure) => void;
  signal?: AbortSignal;
}

declare const verdict: unique symbol;
/** What a handler returns in place of an acknowledgement. */
export interface Verdict { readonly [verdict]: true }

/** Return this from a handler to get the event again after so many milliseconds, for up to 90 days. */
export function later(ms: number): Verdict;

/** Return this from a handler to set the event aside, until an operator replays it. */
export function park(reason: string): Verdict;

/** What a span stands for. Only process has subscription, cause and continues. */
export interface Operation {
  kind: "append" | "read" | "process";
  store: string;
  events?: number;
  subscription?: string;
  /** The trace of the event that is processed. */
  cause?: { traceparent: string; tracestate?: string };
  /** The span may be a child of its cause. */
  continues?: boolean;
}

/** Wraps an operation. It must call run once, with the headers of the trace, and return its result. */
export type Trace = <T>(operation: Operation, run: (headers?: Record<string, string>) => Promise<T>) => Promise<T>;

/**
 * Returns a hook that records spans. Pass `import * as otel from "@opentelemetry/api"`. With linksOnly, each
 * event's handling begins a new trace.
 */
export function tracing(otel: { trace: object; context: object }, options?: { linksOnly?: boolean }): Trace;

export interface Options {
  /** A function is called for the first request, and again after a 401. */
  token?: string | (() => string | Promise<string>);
  /** For a request with all its tries. Default: 30 s. */
  timeoutMs?: number;
  /** For the first try of a request that is safe to repeat. Default: 3 s. */
  tryTimeoutMs?: number;
  /** After so long, follow takes a connection for dead. Default: 45 s. */
  silenceMs?: number;
  /** For your log. */
  onRetry?: (error: QuorateError, url: string) => void;
  trace?: Trace;
}

/** A client. E maps each type of event to its data, as in `{ Placed: { total: number } }`. */
export class Quorate<E = AnyEvents> {
  /** The URLs are a list, or a text with commas between them. The first is used until it fails. */
  constructor(urls: readonly string[] | string, options?: Options);

  /** Appends the events atomically. Events without an id get one, so that retries never write twice. */
  append(store: string, stream: string, events: readonly NewEvent<E>[], expectedVersion?: number | bigint,
    options?: { conditions?: readonly Condition<E>[]; incarnation?: number; signal?: AbortSignal }): Promise<Appended>;

  /** Yields the events of a stream or of the store, and reads each page when it is needed. */
  read(store: string, selection?: ReadSelection<E>): AsyncGenerator<Event<E>, void>;

  /** Yields past events and then new ones, until you leave the loop or the signal aborts. */
  follow(store: string, selection?: Selection<E> & { checkpoint?: string | null }): AsyncGenerator<Event<E>, void>;

  /** Folds a stream, decides, and appends. If another client has written meanwhile, it decides again. */
  update<S>(store: string, stream: string, decision: Decision<E, S>): Promise<Decided<E, S> & { version: number }>;

  /** Like update, for the events that a query selects in any stream. */
  decide<S>(store: string, decision: QueryDecision<E, S>): Promise<Decided<E, S>>;

  /**
   * Calls the handler for each event of a subscription, in a store or in all stores of a pattern, until the
   * signal aborts. An event is acknowledged when the handler returns anything but later() or park(), and is
   * delivered again after a pause when it throws.
   */
  consume(stores: string, subscription: string, handler: (event: Delivery<E>) => unknown,
    options?: ConsumeOptions<E> & { erasures?: false }): Promise<void>;
  /** With erasures, the handler also learns of erased streams and stores. */
  consume(stores: string, subscription: string, handler: (event: Delivery<E> | Erasure) => unknown,
    options: ConsumeOptions<E> & { erasures: boolean }): Promise<void>;

  /** Sends a failed append again, with its ids and conditions. After outcome_unknown, that writes it at most once. */
  resend(error: QuorateError, options?: { signal?: AbortSignal }): Promise<Appended>;

  /** Sends any request, such as "orders.read.info". A write is repeated only if it had no effect. */
  request<Reply = any>(subject: string, body?: object, options?: { signal?: AbortSignal }): Promise<Reply>;
}

export class QuorateError extends Error {
  constructor(details: { code: number; name: string; description: string }, cause?: unknown);
  /** As an HTTP status. */
  code: number;
  /** Such as "wrong_expected_version". */
  name: string;
  description: string;
  /** The stream's last version, if an expected version has failed. */
  actualVersion: number | undefined;
  /** The whole error as the node sent it. */
  details: Record<string, any>;
  /** Of an append: its events with their ids, to send again. */
  events: any[] | undefined;
}

/** The JSON text of a value that is too deep, or of a number that is too long or out of range. */
export class RawJson {
  constructor(text: string);
  text: string;
}

/** As JSON.stringify, but converts or refuses each value that JSON.stringify would distort. */
export function stringify(value: unknown): string;

/** As JSON.parse, but returns a BigInt or a RawJson for what a plain value cannot hold. */
export function parse(text: string): any;

export {}; // keeps the helper types private
