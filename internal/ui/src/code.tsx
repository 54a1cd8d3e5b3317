export interface CodeLine {
  number: number; // line number in the newer text; 0 if the line was deleted
  text: string;
  change: "" | "+" | "-";
  mark?: "good" | "bad";
  note?: string;
}

/** difference compares two texts line by line, with their longest common subsequence. */
export function difference(was: string, is: string): CodeLine[] {
  const a = was.trimEnd().split("\n");
  const b = is.trimEnd().split("\n");
  if (was === is || a.length * b.length > 1e6) return b.map((text, i) => ({ number: i + 1, text, change: "" }));
  const common = Array.from({ length: a.length + 1 }, () => new Uint32Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i]![j] = a[i] === b[j] ? common[i + 1]![j + 1]! + 1 : Math.max(common[i + 1]![j]!, common[i]![j + 1]!);
    }
  }
  const out: CodeLine[] = [];
  let [i, j] = [0, 0];
  while (i < a.length || j < b.length) {
    if (i < a.length && j < b.length && a[i] === b[j]) {
      out.push({ number: ++j, text: a[i++]!, change: "" });
    } else if (i < a.length && (j === b.length || common[i + 1]![j]! >= common[i]![j + 1]!)) {
      out.push({ number: 0, text: a[i++]!, change: "-" });
    } else {
      out.push({ number: j + 1, text: b[j++]!, change: "+" });
    }
  }
  return out;
}

/** around is how many lines are shown before and after changed or marked lines. */
const around = 4;

export function Code({ lines, whole = false }: { lines: CodeLine[]; whole?: boolean }) {
  const matters = lines.map((l) => Boolean(l.change || l.mark));
  const near = (i: number) => whole || !matters.includes(true) || matters.slice(Math.max(0, i - around), i + around + 1).includes(true);
  return (
    <div class="code" tabIndex={0}>
      {lines.map((l, i) =>
        near(i) ? (
          <>
            <div key={i} class={`${l.change === "+" ? "add" : l.change === "-" ? "del" : ""} ${l.mark ?? ""}`}>
              <u>{l.number || ""}</u>
              <s>{l.change === "-" ? "−" : l.change}</s>
              <span><Yaml text={l.text} /></span>
            </div>
            {l.note && <p class={l.mark}>{l.note}</p>}
          </>
        ) : (
          near(i - 1) && i > 0 && <div key={i} class="cut">⋯</div>
        ),
      )}
    </div>
  );
}

/** Diff shows a unified diff. */
export function Diff({ text }: { text: string }) {
  const lineOf = (l: string): CodeLine => {
    if (l.startsWith("+++ ")) return { number: 0, text: `# ${l.slice(4)}`, change: "" };
    if (l.startsWith("@@")) return { number: 0, text: "⋯", change: "" };
    return { number: 0, text: l.slice(1), change: l[0] === "+" || l[0] === "-" ? l[0] : "" };
  };
  return <Code lines={text.trimEnd().split("\n").filter((l) => !l.startsWith("--- ")).map(lineOf)} whole />;
}

function Yaml({ text }: { text: string }) {
  const [, before, key, rest] = /^(\s*(?:- )?)([^\s:]+:)(.*)$/.exec(text) ?? [];
  return key === undefined ? <>{text}</> : <>{before}<b>{key}</b>{rest}</>;
}
