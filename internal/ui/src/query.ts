// The data layer. Every read of the API is a query of TanStack Query, with a time limit, retries and the age of its response.
import { computed, effect, signal, untracked, type ReadonlySignal } from "@preact/signals";
import { hashKey, QueriesObserver, QueryClient, type QueryObserverOptions, type QueryObserverResult } from "@tanstack/query-core";
import { CallError, isRefusal, isTransient } from "./api-call";

/** A result is stale if its query should have got a newer response by now, and failed if it has an error and no value. */
export type Status = "loading" | "current" | "stale" | "failed";

export interface Result<T> {
  status: Status;
  value?: T; // while it is loading, that of an earlier query about the same subject
  error?: Error;
  time: number; // when the value came; 0 without one
}

/** The time limit of a request, and the shortest and the longest pause before it is repeated, in ms. */
const paces = {
  quick: { limit: 30_000, shortest: 5000, longest: 15_000 },
  slow: { limit: 120_000, shortest: 5000, longest: 30_000 },
  costly: { limit: 300_000, shortest: 30_000, longest: 300_000 },
};

export interface Query<T> {
  key: unknown[]; // its name, and all that the response depends on
  fetch: (signal: AbortSignal) => Promise<T>;
  isFinal?: (value: T, asked: number) => boolean; // the response cannot change any more; others are requested again and again
  pace?: keyof typeof paces; // "quick" if not set
  delay?: number; // how long the key must stay the same before the request, in ms
  background?: boolean; // it is one of many, which take turns
  subject?: string; // see Result.value
}

/** isSettled tells whether the nodes had recorded all flows up to a moment when they were asked. 0 is the present. */
export const isSettled = (at: number, asked: number): boolean => at !== 0 && asked > at + 20_000;

/** forever is Query.isFinal for a response that is requested once. */
export const forever = (): boolean => true;

interface Timed<T> {
  value: T;
  asked: number;
  took: number;
  usual: number; // the shorter of the last two durations, so that one frozen request does not slow down the next ones
}

/** A response is late if it takes this much longer than twice the usual time, in ms. */
const slack = 8000;
const longestRetryPause = 5000;

/** loginKey is the key of the query that says whether the login still holds. */
export const loginKey = ["login"];

// The server may be on this machine, so it does not matter whether the browser is online.
const client = new QueryClient({ defaultOptions: { queries: { networkMode: "always", retry: true, structuralSharing: false } } });

async function withLimit<T>(request: (signal: AbortSignal) => Promise<T>, limit: number, ...others: AbortSignal[]): Promise<T> {
  const timeout = AbortSignal.timeout(limit);
  try {
    return await request(AbortSignal.any([timeout, ...others]));
  } catch (e) {
    if (isRefusal(e)) void client.refetchQueries({ queryKey: loginKey }, { cancelRefetch: false });
    throw timeout.aborted ? new CallError("deadline_exceeded", `The agent has not answered within ${limit / 1000} s.`) : e;
  }
}

const lanes: Promise<unknown>[] = [Promise.resolve(), Promise.resolve()];

/** inTurn runs a task when one of two lanes is free. A browser has only six connections to a server. */
function inTurn<T>(task: () => Promise<T>): Promise<T> {
  const result = lanes.shift()!.then(task);
  lanes.push(Promise.allSettled([result]));
  return result;
}

async function fetchTimed<T>(query: Query<T>, signal: AbortSignal): Promise<Timed<T>> {
  await new Promise((resolve) => setTimeout(resolve, query.delay));
  const asked = Date.now();
  const request = () => withLimit(query.fetch, paces[query.pace ?? "quick"].limit, signal);
  const value = await (query.background ? inTurn(request) : request());
  const took = Date.now() - asked;
  return { value, asked, took, usual: Math.min(took, client.getQueryData<Timed<T>>(query.key)?.took ?? 0) };
}

function optionsOf<T>(query: Query<T>): QueryObserverOptions<Timed<T>> {
  const { shortest, longest } = paces[query.pace ?? "quick"];
  // The agents must be idle for most of the time.
  const pause = (last: Timed<T>) => Math.min(longest, Math.max(shortest, 4 * last.usual));
  const repeats = (last?: Timed<T>): last is Timed<T> => last !== undefined && !query.isFinal?.(last.value, last.asked);
  return {
    queryKey: query.key,
    queryFn: ({ signal }) => fetchTimed(query, signal),
    refetchInterval: ({ state: { data } }) => repeats(data) && pause(data),
    staleTime: ({ state: { data } }) => (repeats(data) ? pause(data) + 2 * data.usual + slack : Infinity),
    retryDelay: (failures) => Math.min(1000 * 2 ** failures, longestRetryPause),
    gcTime: 0,
  };
}

const loading: Result<never> = { status: "loading", time: 0 };

function resultOf<T>({ data, dataUpdatedAt, failureReason, isStale }: QueryObserverResult<Timed<T>>): Result<T> {
  const error = failureReason ?? undefined;
  if (error && !(data && isTransient(error))) return { status: "failed", error, time: 0 };
  if (!data) return loading;
  return { status: error || isStale ? "stale" : "current", value: data.value, error, time: dataUpdatedAt };
}

const starters: (() => void)[] = [];

/** startQueries must be called once, when all modules are loaded. */
export function startQueries(): void {
  client.mount();
  for (const start of starters) start();
}

/** watchAll runs the queries that a function of signals returns. The returned function has the result for a key, and reads a signal. */
export function watchAll<T>(queriesOf: () => Query<T>[]): (key: unknown[]) => Result<T> {
  const results = signal(new Map<string, Result<T>>());
  const observer = new QueriesObserver(client, []);
  const publish = () => {
    const all = observer.getObservers().map((o) => [hashKey(o.options.queryKey), resultOf(o.getCurrentResult() as QueryObserverResult<Timed<T>>)] as const);
    results.value = new Map(all);
  };
  starters.push(() => {
    observer.subscribe(publish);
    effect(() => {
      const options = queriesOf().map(optionsOf) as QueryObserverOptions[];
      untracked(() => observer.setQueries(options));
    });
  });
  return (key) => results.value.get(hashKey(key)) ?? loading;
}

/** watch runs the query that a function of signals returns. Without one, the result stays "loading". */
export function watch<T>(queryOf: () => Query<T> | null): ReadonlySignal<Result<T>> {
  const query = computed(queryOf);
  const resultFor = watchAll(() => (query.value ? [query.value] : []));
  let last: { subject?: string; value?: T } = {};
  return computed(() => {
    const subject = query.value?.subject;
    const result = query.value ? resultFor(query.value.key) : loading;
    const keepsLast = result === loading && subject !== undefined && subject === last.subject;
    if (keepsLast) return { ...loading, value: last.value };
    last = { subject, value: result.value };
    return result;
  });
}

/** reload forgets the responses of the queries with a name, and requests them again. */
export const reload = (name: string): void => void client.resetQueries({ queryKey: [name] });

/** change sends a change once, and then updates all queries. */
export async function change<T>(send: (signal: AbortSignal) => Promise<T>): Promise<T> {
  try {
    return await withLimit(send, paces.slow.limit);
  } catch (e) {
    throw e instanceof CallError && isTransient(e) ? new Error(`It is not known whether the change was made. ${e.message}`) : e;
  } finally {
    void client.refetchQueries({ type: "active" });
  }
}
