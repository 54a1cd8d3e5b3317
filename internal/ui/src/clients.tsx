// The parts of a workload's panel that say who can reach it, and by which paths the internet can.
import { mostHops, type Opening, type Path, type Via } from "./api-reach";
import { Command } from "./buttons";
import { Doubts } from "./coverage";
import { moment } from "./data";
import { Freshness } from "./freshness";
import { clients, most, paths } from "./reach";
import { limit, server } from "./reader";
import { show, view } from "./state";
import { full } from "./text";

const mostClients = 40;

function viaText({ kind, service, address, port }: Via): string {
  if (kind === "route") return "by a route to the pod’s own address";
  const dialled = !address ? port : address.includes(":") ? `[${address}]:${port}` : `${address}:${port}`;
  return `by ${kind.replace("-ip", " IP").replace("-", " ")} ${dialled}${service && ` of ${service}`}`;
}

/** conditions says what a client must dial, and what limits its connection. */
export const conditions = (row: Opening): string =>
  [row.via && viaText(row.via), row.onlySomeRequests && "only some requests", row.onlyByAudit && "only because of audit mode"].filter(Boolean).join(" · ");

const Row = ({ name, row }: { name: string; row: Opening }) => (
  <li>
    <div>
      <span class="n">{name}</span>
      <span class="r">{row.ports}</span>
      {conditions(row) && <small>{conditions(row)}</small>}
    </div>
  </li>
);

/** More counts what a list leaves out, and has the arguments of the command that lists all. */
export function More({ count, args }: { count: number; args: string }) {
  if (count <= 0) return null;
  return <><p>And {full(count)} more. This command lists all:</p><Command text={`varve ${args} --at ${moment() || "now"}`} /></>;
}

export function Clients({ name }: { name: string }) {
  const { value } = clients.value;
  return (
    <section id="clients" class="reach">
      <h2>Who can reach it <small>{value && full(value.rows.length)}</small></h2>
      <Freshness of={[clients.value]} />
      {value?.rows.length === 0 && <p>Nobody at this moment.</p>}
      <ul class="rows">{value?.rows.slice(0, mostClients).map((row, i) => <Row key={i} name={row.from.text} row={row} />)}</ul>
      <More count={(value?.rows.length ?? 0) - mostClients} args={`audit reach --to ${name}`} />
      <Doubts all={value?.doubts ?? []} />
    </section>
  );
}

/** PathsButton is not for a team, since a path may lead through foreign namespaces. */
export function PathsButton() {
  if (!server.value || limit.value) return null;
  const on = view.value.paths;
  return <button class="btn" aria-pressed={on} onClick={() => show({ paths: !on })}>Paths from the internet</button>;
}

export function Paths({ name }: { name: string }) {
  if (!view.value.paths || limit.value) return null;
  const { value } = paths.value;
  return (
    <section id="paths" class="reach">
      <h2>Shortest paths from the internet <small>{value?.paths.length || ""}</small></h2>
      <Freshness of={[paths.value]} />
      {value?.paths.length === 0 && <p><b>No path</b> of at most {mostHops} hops leads from the internet to {name} at this moment.</p>}
      {value?.paths.slice(0, most.paths).map((path, i) => <Steps key={i} path={path} />)}
      <More count={(value?.paths.length ?? 0) - most.paths} args={`audit reach --from world --to ${name} --hops ${mostHops}`} />
      <Doubts all={value?.doubts ?? []} />
    </section>
  );
}

const Steps = ({ path }: { path: Path }) => (
  <div class={`path ${path.needsRoute ? "routed" : ""}`}>
    <ol class="rows">{path.hops.map((row, i) => <Row key={i} name={`${i + 1}. ${row.from.text} → ${row.to.text}`} row={row} />)}</ol>
    {path.needsRoute && <p>This path works only if the client has a route to the pod’s own address. The map draws it dashed.</p>}
  </div>
);
