package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Link describes the connection of a public host, or of a whole home, to the lab's subnet. Each value applies to each
// direction separately. The zero value is a perfect link.
type Link struct {
	// Delay is half of the round-trip time.
	Delay time.Duration
	// Loss is the percentage of lost packets.
	Loss float64
	// Corruption is the number of flipped bits per megabyte.
	Corruption int
	// Rate is the bandwidth in kbit/s. Queue is the number of kilobytes that may wait for it, 64 by default.
	Rate, Queue int
}

// wire emulates a Link with VDE's wirefilter, because many kernels lack netem. Packets take this path:
//
//	port - bridge - inner TAP - wirefilter - outer TAP - br0
type wire struct{ port, bridge, inner, outer, dir, pidFile string }

func (l *Lab) wire(h Host) wire {
	port := h.internetPort()
	dir := filepath.Join(l.cfg.Dir, "link-"+port)
	return wire{port, port + "-br", port + "-in", port + "-out", dir, filepath.Join(dir, "wirefilter.pid")}
}

func (w wire) exists() bool {
	_, err := os.Stat(w.dir)
	return err == nil
}

func (w wire) stop(ctx context.Context) error {
	if p, runs := readPidFile(w.pidFile); runs {
		return killAll(ctx, p)
	}
	return nil
}

// subnetPort returns the port of br0 that currently leads to the host.
func (l *Lab) subnetPort(h Host) string {
	if w := l.wire(h); w.exists() {
		return w.outer
	}
	return h.internetPort()
}

// ShapeLink replaces the properties of a host's link. Packets in transit are lost. Call it before Offline and Block,
// and again after ClearKernel.
func (l *Lab) ShapeLink(ctx context.Context, h Host, link Link) error {
	if link.Delay < 0 || link.Loss < 0 || link.Loss > 100 || min(link.Corruption, link.Rate, link.Queue) < 0 ||
		link.Queue > 0 && link.Rate == 0 {
		return fmt.Errorf("invalid link %+v: use positive values, a loss of up to 100, and a rate with a queue", link)
	}
	w := l.wire(h)
	if err := l.removeWire(ctx, w); err != nil || link == (Link{}) {
		return err
	}
	if err := l.insertWire(ctx, w, link); err != nil {
		return errors.Join(fmt.Errorf("shape the link of %s: %w", h.Name, err), l.removeWire(ctx, w))
	}
	return nil
}

func (l *Lab) insertWire(ctx context.Context, w wire, link Link) error {
	ip := "ip -n " + l.lan() + " link "
	if err := errors.Join(os.Mkdir(w.dir, 0o755), script(ctx, ip+"add "+w.bridge+" up type bridge")); err != nil {
		return err
	}
	if err := l.startWirefilter(ctx, w, link); err != nil {
		return err
	}
	var lines []string
	for tap, bridge := range map[string]string{w.inner: w.bridge, w.outer: "br0"} {
		if link.Rate > 0 { // wirefilter's own queue limit would also count the packets that it delays
			lines = append(lines, fmt.Sprintf("tc -n %s qdisc add dev %s root tbf rate %dkbit burst %d limit %d",
				l.lan(), tap, link.Rate, max(link.Rate, 3000), 1000*cmp.Or(link.Queue, 64)))
		}
		lines = append(lines, ip+"set "+tap+" up master "+bridge)
	}
	return script(ctx, append(lines, ip+"set "+w.port+" master "+w.bridge)...)
}

// startWirefilter returns when wirefilter has created the TAP devices. They are removed when it exits.
func (l *Lab) startWirefilter(ctx context.Context, w wire, link Link) error {
	var plugs []string
	for _, tap := range []string{w.inner, w.outer} { // -v splits at the first colon, so each URL is in a file
		plug := filepath.Join(w.dir, tap)
		if err := os.WriteFile(plug, []byte("tap://"+tap+"\n"), 0o644); err != nil {
			return err
		}
		plugs = append(plugs, plug)
	}
	cmd := l.LANCommand(context.WithoutCancel(ctx), "wirefilter", "-v", strings.Join(plugs, ":"),
		"-d", fmt.Sprint(link.Delay.Milliseconds()), "-l", fmt.Sprint(link.Loss), "-n", fmt.Sprint(link.Corruption))
	// wirefilter exits at the end of its input, so it inherits both ends of a pipe.
	input, output, err := os.Pipe()
	if err != nil {
		return err
	}
	defer input.Close()
	defer output.Close()
	cmd.Stdin, cmd.ExtraFiles = input, []*os.File{output}
	log := filepath.Join(w.dir, "wirefilter.log")
	if err := l.launch(cmd, w.pidFile, log); err != nil {
		return err
	}
	return WaitFor(ctx, l.cfg.Timeout, "wirefilter", func(ctx context.Context) error {
		if _, runs := readPidFile(w.pidFile); !runs {
			return permanentError{fmt.Errorf("wirefilter (package vde-wirefilter) has exited%s", tail(log))}
		}
		return script(ctx, "ip -n "+l.lan()+" link show "+w.inner, "ip -n "+l.lan()+" link show "+w.outer)
	})
}

func (l *Lab) removeWire(ctx context.Context, w wire) error {
	if !w.exists() {
		return nil
	}
	ip := "ip -n " + l.lan() + " link "
	// The outer TAP leaves first. A delayed packet would otherwise make br0 learn the host's address on that port.
	_ = script(ctx, ip+"set "+w.outer+" nomaster") // fails if wirefilter has exited
	return errors.Join(script(ctx, ip+"set "+w.port+" master br0", ip+"del "+w.bridge), w.stop(ctx), remove(w.dir))
}
