// The choice of a namespace, and what the page says about the user's rights.
import { computed } from "@preact/signals";
import { namespace, namespaces } from "./data";
import { limit, loginEnded, onlyNamespace, seesNamespace } from "./reader";
import { nothing, show, view } from "./state";
import { firstFew } from "./text";

/** pick chooses a namespace; "" for all. */
export const pick = (ns: string): void => show({ ...nothing, whatIf: view.value.whatIf, adoption: view.value.adoption, ns });

/** Picker is the browser's own list, in which the user can type the beginning of a name. */
export function Picker() {
  const [ns, all] = [namespace.value, namespaces.value ?? []];
  return (
    <select id="namespace" class="btn" aria-label="Namespace" value={ns} onChange={(e) => pick(e.currentTarget.value)}>
      {!onlyNamespace.value && <option value="">{limit.value && !limit.value.all ? "All your namespaces" : "All namespaces"}</option>}
      {ns && !all.includes(ns) && <option value={ns} disabled>{ns}</option>}
      {all.map((name) => <option key={name} value={name}>{name}</option>)}
    </select>
  );
}

/** Limited tells a limited reader which namespaces the page shows. */
export function Limited() {
  const l = limit.value;
  if (!l) return null;
  if (l.all) return <span id="limit">You see all namespaces, but no cluster-wide objects</span>;
  return <span id="limit" title={l.namespaces.join(", ")}>{l.namespaces.length ? `You see only ${firstFew(l.namespaces, 3)}` : "You see no namespace"}</span>;
}

/** isUnknown is true if the URL names a namespace that the picker does not offer. */
export const isUnknown = computed(() => namespace.value !== "" && (!seesNamespace(namespace.value) || namespaces.value?.includes(namespace.value) === false));

export function UnknownNamespace() {
  const ns = namespace.value;
  const allowed = seesNamespace(ns);
  return (
    <>
      <h1>{allowed ? `Unknown namespace ${ns}` : `You may not see the namespace ${ns}`}</h1>
      {allowed && <p>It has no workload at this moment. Check its name, or move the slider.</p>}
      <div class="acts"><button class="btn" onClick={() => pick("")}>Show {onlyNamespace.value || "all namespaces"}</button></div>
    </>
  );
}

/** LoginEnded stands in place of the whole page, whose data would no longer be current. */
export const LoginEnded = () => (
  <main id="ended">
    <h1><span role="alert">Your login has ended</span></h1>
    <p class="note">{loginEnded.value}</p>
    <p>Run <code>varve ui</code> or <code>kubectl varve ui</code> again, and open the link that it prints.</p>
  </main>
);
