package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
	"shoal/dataplane/livetrace"
	"shoal/dataplane/trace"
	"shoal/node/diag"
)

// traceCommand shows the path of a packet.
func traceCommand(docker command.Cli) *cobra.Command {
	var o options
	var protocol, entry string
	var live bool
	cmd := &cobra.Command{
		Use:   "trace [OPTIONS] FROM TO[:PORT] | URL",
		Short: "Trace the path of a packet through the cluster",
		Long: `Trace the path of a packet through the cluster, and show the rule or table entry
that applies at each hop. No packet is sent unless you use --live.

FROM is the sender of the packet. To trace from a task on any node, give its name
(such as web.3) or the beginning of its task ID or container ID. To trace from a
node, give its name, or "host" for this node. To trace from outside the cluster,
give an IP address, or "outside" for any external client.

TO is the destination: an IP address, or a DNS name that the sender can resolve.
Without a port, the command traces a ping. A packet to a floating address enters
at the node that holds the address.

The trace evaluates network policy. For a denied connection, it names the label
that decides and the entry that would allow the connection.

With a URL, the command follows a request through the HTTP proxy instead. It
checks the DNS name, the certificate, the route, the tasks and the packet paths.
It also names clients that are at their connection limit. After a request has
failed on the node, it tells whether the label shoal.http.protocol is wrong.

A packet can have several possible paths, for example one for each task of a
service. The exit code is 0 if the packet would arrive on all of them. With
--live, it is 0 if the real packet took an expected path and received a reply.

The exit code is 1 if the packet is not delivered, or if FROM or TO is unknown.
It is 2 if the trace could not run, and 125 for invalid options.`,
		Example: `  # Check whether a task can reach the database
  netctl trace web.1 db:5432

  # Trace a connection from an external client to a published port
  netctl trace outside node2:8080

  # Send a real packet and compare its path with the expected path
  netctl trace --live web.1 db:5432

  # Find out why a site responds with status 502
  netctl trace https://shop.example.com/api`,
		ValidArgsFunction: names(docker, serviceNames),
		Args:              traceArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			q := url.Values{"from": {args[0]}, "to": {args[len(args)-1]}, "protocol": {protocol}, "entry": {entry}}
			if len(args) == 1 {
				q = url.Values{"url": args}
				o.node = cmp.Or(o.node, entry)
			}
			if live {
				q.Set("live", "1")
			}
			r, err := fetch(cmd, docker, client.Trace, q, o, printTrace)
			return traceResult(r, err)
		},
	}
	o.flags(cmd)
	f := cmd.Flags()
	f.StringVar(&protocol, "protocol", "",
		`Protocol: "tcp", "udp", "sctp" or "ping" (default: "tcp" with a port, else "ping")`)
	f.StringVar(&entry, "entry", "", "Node that an external client connects to (default: the node with the address TO)")
	f.BoolVar(&live, "live", false, "Send one real packet to the destination and compare it with the expected path")
	return cmd
}

// traceArgs fails with usageError, because the default exit code would mean that the packet is not delivered.
func traceArgs(cmd *cobra.Command, args []string) error {
	var err error
	switch {
	case len(args) != 1:
		err = cli.ExactArgs(2)(cmd, args)
	case !strings.Contains(args[0], "://"):
		err = errors.New("specify FROM and TO, or a URL such as https://" + args[0])
	case cmd.Flags().Changed("live") || cmd.Flags().Changed("protocol"):
		err = errors.New("--live and --protocol do not apply to a URL: remove them, or send a request with curl")
	}
	if err != nil {
		return cli.StatusError{Cause: err, StatusCode: usageError}
	}
	return nil
}

func printChecks(w io.Writer, checks []diag.Check) {
	if len(checks) == 0 {
		return
	}
	row(w, "STEP", "RESULT", "DETAIL")
	for _, c := range checks {
		result := "ok"
		if c.Failed {
			result = "FAILED"
		}
		row(w, c.Step, result, oneLine(c.Detail))
	}
	fmt.Fprintln(w)
}

func printTrace(w io.Writer, r diag.Route) {
	fmt.Fprintf(w, "%s from %s to %s, traced on node %s\n", r.Protocol, r.From, r.To, r.Node)
	if r.Name != "" {
		fmt.Fprintln(w, r.Name)
	}
	printChecks(w, r.Checks)
	printPaths(w, r)
	for _, note := range r.Notes {
		fmt.Fprintln(w, "note:", note)
	}
	if r.Live != nil {
		printLive(w, r)
	}
}

// printPaths prints the planned paths.
func printPaths(w io.Writer, r diag.Route) {
	for i, p := range r.Paths {
		if r.Live != nil && r.Live.PathNumber != 0 && r.Live.PathNumber != i+1 {
			continue // the packet took another one
		}
		if len(r.Paths) > 1 {
			fmt.Fprintf(w, "path %d of %d\n", i+1, len(r.Paths))
		}
		row(w, "  HOP", "LOCATION", "TABLE", "RULE", "RESULT")
		for n, h := range p.Hops {
			row(w, fmt.Sprintf("  %d", n+1), h.Where, h.Table, h.Rule, h.Result)
		}
		fmt.Fprintln(w, "  "+traceVerdict(r, p))
	}
}

// printLive prints the observations of the real packet.
func printLive(w io.Writer, r diag.Route) {
	l := r.Live
	row(w, "CAPTURE", "LOCATION", "INTERFACE", "PACKET", "TIME ON NODE")
	first := map[string]time.Time{}
	for n, at := range l.Sightings {
		if first[at.Node].IsZero() {
			first[at.Node] = at.At
		}
		link := "in " + at.Link
		if at.Out {
			link = "out " + at.Link
		}
		packet := at.Src.String() + " > " + at.Dst.String()
		if r.Protocol == "ping" {
			packet = at.Src.Addr().String() + " > " + at.Dst.Addr().String()
		}
		if at.InVXLAN() {
			packet += fmt.Sprintf(" in VXLAN %d to %s", at.VNI, at.VTEP)
		}
		row(w, fmt.Sprintf("  %d", n+1), at.Where, link, packet,
			"+"+at.At.Sub(first[at.Node]).Round(time.Microsecond).String())
	}
	for _, note := range l.Notes {
		fmt.Fprintln(w, "note:", note)
	}
	fmt.Fprintf(w, "result at the sender: %s\n", l.Outcome)
	switch {
	case l.Differs != "":
		fmt.Fprintln(w, "NOT AS EXPECTED:", l.Differs)
	case len(r.Paths) > 1:
		fmt.Fprintf(w, "as expected (path %d of %d)\n", l.PathNumber, len(r.Paths))
	default:
		fmt.Fprintln(w, "as expected")
	}
}

// verdictTexts spells out the verdicts whose JSON values are not self-explanatory.
var verdictTexts = map[trace.Verdict]string{trace.LeftCluster: "left the cluster", trace.NoName: "name not resolved"}

// traceVerdict returns the last line of a path.
func traceVerdict(r diag.Route, p trace.Path) string {
	text := cmp.Or(verdictTexts[p.Verdict], string(p.Verdict))
	if p.At != "" {
		text += " at " + p.At
	}
	if p.Dst.IsValid() && r.Protocol == "ping" {
		text += ", " + p.Dst.Addr().String()
	} else if p.Dst.IsValid() {
		text += ", " + p.Dst.String()
	}
	switch {
	case p.Verdict == trace.Delivered && p.Src.IsValid():
		text += ", which sees " + p.Src.String() + " as the client"
	case p.Verdict == trace.Delivered:
		text += ", which sees the client's own address"
	case p.Verdict == trace.LeftCluster && p.Src.IsValid():
		text += ", from " + p.Src.String()
	}
	if p.Reason != "" {
		text += ": " + p.Reason
	}
	return text
}

// The exit codes of trace besides 0 and usageError. Scripts depend on them.
const (
	notDelivered = 1
	noAnswer     = 2
)

// traceResult converts the answer to a trace into the command's error. If the packet is not delivered, the error has
// no text, because the answer was already printed.
func traceResult(r diag.Route, err error) error {
	switch {
	case client.StatusOf(err) == http.StatusNotFound:
		return cli.StatusError{Cause: err, StatusCode: notDelivered}
	case err != nil:
		return cli.StatusError{Cause: err, StatusCode: noAnswer}
	case !delivered(r):
		return cli.StatusError{StatusCode: notDelivered}
	}
	return nil
}

// delivered reports whether the packet arrives: the real one if one was sent, otherwise the planned one on every
// possible path.
func delivered(r diag.Route) bool {
	if l := r.Live; l != nil {
		arrived := l.Outcome == string(livetrace.Connected) || l.Outcome == string(livetrace.Answered)
		return l.Differs == "" && arrived
	}
	for _, p := range r.Paths {
		if p.Verdict != trace.Delivered {
			return false
		}
	}
	return len(r.Paths) > 0 && !slices.ContainsFunc(r.Checks, func(c diag.Check) bool { return c.Failed })
}
