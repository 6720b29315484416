// A text area with line numbers. Lines do not wrap, so a line's position follows from its number.

import type { RefObject, TextareaHTMLAttributes } from "preact";
import { useMemo, useState } from "preact/hooks";

/** In pixels, as in the style sheet. */
const lineHeight = 20;
const padding = 6;
/** Only this many numbers are drawn. They cover the greatest height of the text area. */
const numbersDrawn = 102;

export function scrollToLine(area: HTMLTextAreaElement, line: number) {
  area.scrollTo(0, line * lineHeight - area.clientHeight / 2);
}

/** Puts the cursor before the first word of a line. */
export function goToLine(area: HTMLTextAreaElement, line: number) {
  const lines = area.value.split("\n", line);
  const offset = lines.join("\n").length - (lines.at(-1) ?? "").trimStart().length;
  area.setSelectionRange(offset, offset);
  area.focus();
  area.scrollIntoView({ block: "nearest" });
  scrollToLine(area, line);
}

export function CodeArea({
  area,
  marked,
  ...props
}: TextareaHTMLAttributes & {
  area: RefObject<HTMLTextAreaElement | null>;
  value: string;
  marked: (number | undefined)[];
}) {
  const [scrolled, setScrolled] = useState(0);
  const total = useMemo(() => props.value.split("\n").length, [props.value]);
  const above = Math.max(0, Math.floor((scrolled - padding) / lineHeight));
  const top = `${padding + above * lineHeight - scrolled}px`;
  return (
    <div class="code">
      <textarea
        {...props}
        ref={area}
        wrap="off"
        spellcheck={false}
        autocapitalize="off"
        onScroll={(e) => setScrolled(e.currentTarget.scrollTop)}
      />
      <div aria-hidden="true">
        {Array.from({ length: Math.min(numbersDrawn, total - above) }, (_, i) => above + i + 1).map((line) => (
          <div key={line} class={marked.includes(line) ? "bad" : ""} style={{ top }}>
            {line}
          </div>
        ))}
      </div>
    </div>
  );
}
