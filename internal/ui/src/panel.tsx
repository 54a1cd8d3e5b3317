import { useLayoutEffect, useRef } from "preact/hooks";
import { Close, Name } from "./buttons";
import { seconds, trafficResult } from "./data";
import { Freshness } from "./freshness";
import { selectedWay } from "./line";
import { LinePanel } from "./line-panel";
import { touches } from "./namespace";
import { Overview } from "./overview";
import { isUnknown, UnknownNamespace } from "./picker";
import { picture, selected } from "./picture";
import { report } from "./report";
import { view } from "./state";
import { long } from "./text";
import { WhatIf } from "./whatif";
import { SpotPanel } from "./workload";

export function Panel() {
  const v = view.value;
  const frame = useRef<HTMLElement>(null);
  // Another selection is read from its beginning. It gets the focus if the element that had it is gone.
  useLayoutEffect(() => {
    frame.current!.scrollTop = 0;
    if (document.activeElement === document.body && (v.from || v.party)) frame.current!.focus({ preventScroll: true });
  }, [v.from, v.to, v.party, v.whatIf, v.ns]);
  return <aside id="panel" ref={frame} class={v.whatIf ? "whatif" : ""} aria-label="Details" tabIndex={0}><Content /></aside>;
}

function Content() {
  const v = view.value;
  if (v.whatIf) return <WhatIf />;
  if (isUnknown.value) return <UnknownNamespace />;
  if (v.from) return selected.value ? <LinePanel line={selected.value} way={selectedWay.value!} /> : <Missing />;
  const spot = picture.value?.byName.get(v.party);
  return spot ? <SpotPanel spot={spot} /> : <Overview />;
}

/** Missing is shown if the selected line does not exist at this moment. */
function Missing() {
  const { from, to, ns } = view.value;
  const unseen = picture.value && `No packet was seen in the ${long(seconds() * 1000)} before this moment.`;
  return (
    <>
      <div class="top"><span class="chip ok">{picture.value ? "Nothing seen" : "Not known"}</span><Close /></div>
      <h1><Name of={from} /> → <Name of={to} /></h1>
      <Freshness of={[trafficResult.value, report.value]} />
      <p>{ns && !touches({ from, to }, ns) ? `It has no end in ${ns}. Choose another namespace.` : unseen}</p>
    </>
  );
}
