// The policy in "What if": its text, its test, and what applying it would change.
import { computed, effect, signal } from "@preact/signals";
import { dryRun, replay, type DryRun, type Group, type Verdicts } from "./api-policy";
import { sliderPeriod, timeline } from "./data";
import { isPolicy } from "./events";
import { watch } from "./query";
import { mayChange } from "./reader";
import { nothing, show, view } from "./state";

export const text = signal("");

/** seen is the revision of the log that the text is based on. The first pasted text gets that of its dry run, and has 0 until then. */
export const seen = signal(0);

/** suppose opens "What if" with a policy that the user has seen at a revision of the log. */
export function suppose(yaml: string, revision: number): void {
  text.value = yaml;
  seen.value = revision;
  show({ ...nothing, whatIf: true });
}

const manifest = computed(() => (view.value.whatIf && text.value.trim() ? text.value : ""));
const lastPolicyChange = computed(() => timeline.value?.changes.findLast(isPolicy)?.revision);

/** typing is how long the user must stop typing before a request, in ms. */
const typing = 350;

export const tested = watch<Verdicts>(() => {
  const [yaml, p] = [manifest.value, sliderPeriod()];
  if (!yaml) return null;
  return {
    key: ["replay", yaml, p, lastPolicyChange.value],
    fetch: (signal) => replay(yaml, p, signal),
    isFinal: (v) => v.coverage.silent.length === 0,
    pace: "costly",
    delay: typing,
    subject: "replay",
  };
});

export const planned = watch<DryRun>(() => {
  const [yaml, revision] = [manifest.value, seen.value];
  return yaml && mayChange.value ? { key: ["dry-run", yaml, revision], fetch: (signal) => dryRun(yaml, revision, signal), delay: typing } : null;
});

export function startProposal(): void {
  effect(() => {
    if (!seen.value) seen.value = planned.value.value?.revision ?? 0;
  });
}

export const refused = (v: Verdicts): Group[] => v.groups.filter((g) => g.is !== "allowed");

type Verdict = "allowed" | "denied" | "undecided";
const verdicts = computed(() => tested.value.value);

/** supposed has the verdicts that would or might change, by the id of the line. Of several ports, the worst result counts. */
export const supposed = computed<Map<string, Verdict> | undefined>(() => {
  const v = verdicts.value;
  const of = (groups: Group[], is: Verdict) => groups.map((g) => [`${g.from} ${g.to}`, is] as const);
  return v && new Map([...of(v.groups, "allowed"), ...of(v.undecided, "undecided"), ...of(refused(v), "denied")]);
});
