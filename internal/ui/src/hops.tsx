// Draws the hops of paths, and the violations of an assertion, on the map.
import { tip, type Drawing } from "./geometry";
import { checked, hops, paths, type Hop } from "./reach";

function labelOf(hop: Hop): string {
  const isEntry = hop.from.kind === "outside";
  return (hop.places.join(", ") || "!") + (hop.needsRoute && isEntry ? " route" : "");
}

/** Hops leaves room for the badges of the links with the given ids. */
export function Hops({ drawing, badges }: { drawing: Drawing; badges: Set<string> }) {
  return (
    <g class={[paths.value, checked.value].some((r) => r.value && r.status !== "current") ? "busy" : ""}>
      {hops.value.map((hop) => {
        const route = drawing.routes.get(hop.id);
        if (!route) return null; // the plan has not come yet, or both ends are the same box
        const text = labelOf(hop);
        const w = Math.max(18, text.length * 6 + 8);
        const at = route.middles[route.middles.length >> 1]!;
        const name = `${hop.from.name} → ${hop.to.name}`;
        return (
          <g key={hop.id} class={`hop ${hop.needsRoute ? "routed" : ""}`} role="img" aria-label={`${hop.places.length ? `Hop ${text}` : "Violation"}: ${name}`}>
            <path class="casing" d={route.path} />
            <path class="course" d={route.path} />
            <path class="head" d={`M${route.end.x} ${route.end.y}l${-route.direction * (tip + 2)} -5.5v11z`} />
            <g transform={`translate(${at.x} ${at.y - (badges.has(hop.id) ? 18 : 0)})`}>
              <rect x={-w / 2} y={-9} width={w} height={18} rx={9} />
              <text>{text}</text>
            </g>
          </g>
        );
      })}
    </g>
  );
}
