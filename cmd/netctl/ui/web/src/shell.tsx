// A terminal in a container. It is the largest part of the web UI, so it is loaded only when a user opens a shell.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { useEffect, useRef, useState } from "preact/hooks";
import { path, socket } from "./api";

/** A standalone container requires the ID of its node. */
export function Shell({ node, container, name }: { node?: string; container: string; name: string }) {
  const box = useRef<HTMLDivElement>(null);
  const [ended, setEnded] = useState("");
  useEffect(() => {
    const element = box.current as HTMLDivElement;
    const terminal = new Terminal({ screenReaderMode: true, fontSize: 13, fontFamily: "ui-monospace, monospace" });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(element);
    terminal.attachCustomKeyEventHandler((e) => !(e.key === "Tab" && e.shiftKey)); // the keyboard's way out
    const ws = socket(path("ui", "shell", ...(node ? [node] : []), container));
    const send = (data: string | Uint8Array<ArrayBuffer>) => ws.readyState === WebSocket.OPEN && ws.send(data);
    const resize = () => {
      fit.fit();
      send(JSON.stringify({ Cols: terminal.cols, Rows: terminal.rows }));
    };
    const observer = new ResizeObserver(resize);
    observer.observe(element);
    ws.onopen = resize;
    ws.onmessage = ({ data }) =>
      typeof data === "string" ? setEnded(JSON.parse(data).message) : terminal.write(new Uint8Array(data));
    ws.onclose = () => setEnded((why) => why || "The shell exited.");
    terminal.onData((text) => send(new TextEncoder().encode(text)));
    terminal.focus();
    return () => {
      observer.disconnect();
      ws.close();
      terminal.dispose();
    };
  }, [container]);
  return (
    <>
      <p role="status" class={ended ? "failure" : "quiet"}>
        {ended || `Shell in ${name}. Press Shift+Tab to move the focus out of the terminal.`}
      </p>
      <div class="terminal-box" ref={box} />
    </>
  );
}
