// Services without a backend. A client in the host's network, or at a node of an earlier release, leaves no flow there.
// A deleted service counts too, while clients still dial it.
import { computed, effect, signal } from "@preact/signals";
import type { LogEvent } from "./api-common";
import type { EmptyService } from "./api-traffic";
import { whyNoBackend, type Answer } from "./api-why";
import { outages, timeline, traffic } from "./data";
import { deed } from "./events";
import { isForeign, limit } from "./reader";
import { full, when } from "./text";
import { Remedy } from "./undo";

/** mostAsked is about how many services the page asks the log: those that changed last. */
const mostAsked = 8;

const answers = signal(new Map<string, Answer | null>()); // null: the question has failed
const keyOf = (s: EmptyService) => `${s.name} ${s.revision}`;
const listed = () => traffic.value?.emptyServices.slice(0, mostAsked) ?? [];

let asking = false;

export function startAskingAboutServices(): void {
  effect(() => void ask(listed(), traffic.value?.revision ?? 0));
}

async function ask(services: EmptyService[], revision: number): Promise<void> {
  if (asking || !services.length) return;
  asking = true;
  const wanted = new Set(services.map(keyOf));
  for (const s of services.filter((s) => !isForeign(s.name) && !answers.peek().get(keyOf(s)))) {
    const answer = await whyNoBackend(s, revision).catch(() => null);
    answers.value = new Map([...answers.peek()].filter(([key]) => wanted.has(key))).set(keyOf(s), answer);
  }
  asking = false;
  const newest = traffic.peek();
  if (newest && newest.revision !== revision) void ask(listed(), newest.revision);
}

/** lossOf returns the event that deleted a service or took its last backend, if the log knows it. */
function lossOf(s: EmptyService): LogEvent | undefined {
  const flip = answers.value.get(keyOf(s))?.flip;
  return isDeleted(s) || (flip?.reason === "no-backend" && flip.before !== "absent") ? flip?.event : undefined;
}

const isDeleted = (s: EmptyService) => answers.value.get(keyOf(s))?.flip?.reason === "no-service";

/** losses are the events that deleted a service or took its last backend. */
export const losses = computed<LogEvent[]>(() => listed().flatMap((s) => lossOf(s) ?? []));

function since(s: EmptyService): string {
  if (isForeign(s.name)) return "It belongs to another namespace. Ask its owner.";
  const [event, answer] = [lossOf(s), answers.value.get(keyOf(s))];
  if (event) return `Since ${when(event.time)}, when ${deed(event)}. ${answer!.explanation}`;
  if (answer?.flip?.reason === "no-backend") return `It has had none since it was created at ${when(answer.flip.time)}.`;
  return answer === undefined ? "The cause is not known yet: asking the log …" : "The cause is not known.";
}

const revertOf = (s: EmptyService) => answers.value.get(keyOf(s))?.flip?.revert ?? "";

const isDialled = (s: EmptyService) => outages.value.some((o) => o.open && o.links.some((l) => l.to === `service ${s.name}`));
const isRecent = (s: EmptyService) => (lossOf(s)?.time ?? 0) > (timeline.value?.from ?? Infinity);

/** ServiceCards shows the services that were deleted or lost their last backend in the time of the slider, unless an outage has them. */
export const ServiceCards = () => (
  <>
    {listed().filter((s) => isRecent(s) && !isDialled(s)).map((s) => (
      <div key={s.name} class="card">
        <span class="chip broken">✕ {isDeleted(s) ? "Deleted" : "No backend"}</span>
        <strong>Nobody can reach service {s.name}</strong>
        <small>{since(s)}</small>
        {revertOf(s) && <Remedy commands={[revertOf(s)]} />}
      </div>
    ))}
  </>
);

/** ServiceRows shows the other services without a backend. */
export function ServiceRows() {
  const all = traffic.value?.emptyServices ?? [];
  const rows = listed().filter((s) => !isRecent(s));
  if (!rows.length && all.length <= mostAsked) return null;
  return (
    <>
      <h2>Services without a ready backend <small>{full(all.length)}</small></h2>
      <p>No client can reach them.</p>
      <ul class="rows">
        {rows.map((s) => <li key={s.name}><div><span class="n">{s.name}</span><small>{since(s)}</small></div></li>)}
        {all.length > mostAsked && <li><small>And {full(all.length - mostAsked)} more{!limit.value && <>: see <code>varve service list</code></>}.</small></li>}
      </ul>
    </>
  );
}
