// What the log says about the selected line.
import { computed } from "@preact/signals";
import { orNull } from "./api-call";
import type { Way } from "./api-traffic";
import { explain, why, type Answer, type Explanation } from "./api-why";
import { moment, seconds } from "./data";
import { selected } from "./picture";
import { isSettled, watch } from "./query";
import { askedAs } from "./reader";
import { failsIn, hasFailures } from "./report";
import { view } from "./state";

export const selectedWay = computed<Way | undefined>(() => selected.value?.ways.find((w) => w.port === view.value.port) ?? selected.value?.ways[0]);

const nameOf = (w: Way): string => `${w.from} ${w.to} ${w.port}`;

/** firstPort returns the first port of a range, as `varve audit why` takes it. */
export const firstPort = (w: Way): string => w.port.replace(/-\d+/, "");

/** explanation is about the last recorded flow of the way. It is null if there is none. */
export const explanation = watch<Explanation | null>(() => {
  const way = selectedWay.value;
  if (!way) return null;
  const hasGivenUp = way.listed && !way.listed.stalled && !failsIn(way.listed.link, way);
  const at = hasGivenUp ? Math.ceil(way.listed!.link.last) : view.value.at;
  const length = seconds();
  return {
    key: ["explain", nameOf(way), way.refusal?.text, hasFailures(way), at, length],
    fetch: (signal) => orNull(explain(way, moment(at), length, signal)),
    isFinal: (_, asked) => isSettled(at, asked),
    pace: "slow",
    delay: 50,
    subject: nameOf(way),
  };
});

/** verdict is the answer of `varve audit why` for the pods of the explanation, at the slider's moment. It is null if they are gone. */
export const verdict = watch<Answer | null>(() => {
  const [way, e, at] = [selectedWay.value, explanation.value.value, view.value.at];
  if (!way || !e) return null;
  const ends = { from: askedAs(e.from), to: askedAs(e.to), refusal: e.refusal };
  return {
    key: ["why", ends, way.port, at],
    fetch: (signal) => orNull(why(ends, firstPort(way), moment(at), signal)),
    isFinal: (_, asked) => isSettled(at, asked),
    pace: "slow",
    delay: 50,
  };
});
