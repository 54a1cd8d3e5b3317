// Services without a backend. A client in the host's network, or at a node of an earlier release, leaves no flow there.
// A deleted service counts too, while clients still dial it.
import { computed } from "@preact/signals";
import type { LogEvent } from "./api-common";
import type { EmptyService } from "./api-traffic";
import { whyNoBackend, type Answer } from "./api-why";
import { timeline, traffic } from "./data";
import { deed } from "./events";
import { forever, watchAll } from "./query";
import { isForeign, limit } from "./reader";
import { openOutages } from "./report";
import { full, when } from "./text";
import { Remedy } from "./undo";

/** mostAsked is about how many services the page asks the log: those that changed last. */
const mostAsked = 8;

const keyOf = (s: EmptyService) => ["service", s.name, s.revision];
const listed = () => traffic.value?.emptyServices.slice(0, mostAsked) ?? [];

const resultFor = watchAll<Answer>(() => {
  const revision = traffic.value?.revision ?? 0;
  const own = listed().filter((s) => !isForeign(s.name));
  return own.map((s) => ({ key: keyOf(s), fetch: (signal) => whyNoBackend(s, revision, signal), isFinal: forever, pace: "slow", background: true }));
});
const answerOf = (s: EmptyService) => resultFor(keyOf(s)).value;

/** lossOf returns the event that deleted a service or took its last backend, if the log knows it. */
function lossOf(s: EmptyService): LogEvent | undefined {
  const flip = answerOf(s)?.flip;
  return isDeleted(s) || (flip?.reason === "no-backend" && flip.before !== "absent") ? flip?.event : undefined;
}

const isDeleted = (s: EmptyService) => answerOf(s)?.flip?.reason === "no-service";

/** losses are the events that deleted a service or took its last backend. */
export const losses = computed<LogEvent[]>(() => listed().flatMap((s) => lossOf(s) ?? []));

function since(s: EmptyService): string {
  if (isForeign(s.name)) return "It belongs to another namespace. Ask its owner.";
  const [event, answer] = [lossOf(s), answerOf(s)];
  if (event) return `Since ${when(event.time)}, when ${deed(event)}. ${answer!.explanation}`;
  if (answer?.flip?.reason === "no-backend") return `It has had none since it was created at ${when(answer.flip.time)}.`;
  const { status, error } = resultFor(keyOf(s));
  return status === "loading" ? "The cause is not known yet: asking the log …" : `The cause is not known. ${error?.message ?? ""}`;
}

const revertOf = (s: EmptyService) => answerOf(s)?.flip?.revert ?? "";

const isDialled = (s: EmptyService) => openOutages.value.some((o) => o.links.some((l) => l.to === `service ${s.name}`));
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
