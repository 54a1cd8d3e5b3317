// Keeps the answer of a query at the slider's moment.
import { computed, effect, signal, type ReadonlySignal } from "@preact/signals";
import { isRefusal } from "./api-call";
import { checkLogin } from "./reader";
import { view } from "./state";

/** Followed has a value or an error, or neither before the first answer. */
export interface Followed<T> {
  value?: T;
  error?: string;
  busy: boolean; // the answer for the slider's moment has not come yet
}

/** How long the slider must rest before a query, and the least time between two queries about the present, in ms. */
const [rest, pause] = [200, 5000];

const at = computed(() => (view.value.at ? new Date(view.value.at).toISOString() : "now"));

/**
 * follow asks about a subject whenever the subject or the moment changes. It asks nothing while the subject is "".
 * While the slider moves, the last answer about the same subject stays. An answer that comes too late is dropped.
 */
export function follow<T>(subjectOf: () => string, ask: (subject: string, at: string, signal: AbortSignal) => Promise<T>): ReadonlySignal<Followed<T>> {
  const subject = computed(subjectOf);
  const last = signal<{ subject: string; at: string; value?: T; error?: string } | null>(null);
  effect(() => {
    const query = { subject: subject.value, at: at.value };
    const isSame = last.peek()?.subject === query.subject;
    if (!isSame) last.value = null;
    if (!query.subject) return;
    const ending = new AbortController();
    let timer = setTimeout(run, rest);
    async function run(): Promise<void> {
      const began = performance.now();
      const result = await ask(query.subject, query.at, ending.signal).then(
        (value) => ({ value }),
        (e: Error) => {
          if (isRefusal(e)) void checkLogin();
          return { error: e.message };
        },
      );
      if (ending.signal.aborted) return;
      last.value = { ...query, ...result };
      if (query.at === "now") timer = setTimeout(repeat, Math.max(pause, 4 * (performance.now() - began)));
    }
    function repeat(): void {
      if (document.hidden) timer = setTimeout(repeat, pause);
      else void run();
    }
    return () => {
      clearTimeout(timer);
      ending.abort();
    };
  });
  return computed(() => {
    const l = last.value?.subject === subject.value ? last.value : null;
    return { value: l?.value, error: l?.error, busy: subject.value !== "" && l?.at !== at.value };
  });
}
