package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/node/netview"
	"shoal/overlay/gossip"
)

func printGossip(w io.Writer, g netview.Gossip) {
	row(w, "NODE", "NAME", "ADDRESS", "STATE", "LAST COMPARED", "ERROR")
	for _, m := range g.Members {
		sync := g.Peers[m.NodeID]
		at := "-"
		if !sync.At.IsZero() {
			at = sync.At.Format("15:04:05.000")
		}
		row(w, m.NodeID, m.Name, m.Addr, m.State, at, sync.Error)
	}
	fmt.Fprintf(w, "table digest %016x, behind on %d owners, queues: events %d, publish %d\n",
		g.DigestSum, len(g.Behind), g.EventQueue, g.PublishQueue)
	printRefused(w, g)
	fmt.Fprintln(w, "keys:", describeKeys(g.Keys))
}

// printRefused lists the senders of refused data about other nodes.
func printRefused(w io.Writer, g netview.Gossip) {
	for _, from := range slices.Sorted(maps.Keys(g.Refused)) {
		who := "what came in packets"
		if at := slices.IndexFunc(g.Members, func(m gossip.Member) bool { return m.NodeID == from }); at >= 0 {
			who = "what node " + g.Members[at].Name + " said"
		} else if from != gossip.AnyNode {
			who = "what node " + from + " said"
		}
		r := g.Refused[from]
		fmt.Fprintf(w, "refused: %s, %d times, last at %s: endpoints %s\n", who, r.Count,
			r.At.Local().Format("2006-01-02 15:04:05"), r.Last)
	}
}

// describeKeys describes the progress of a rotation of the gossip keys and the nodes that it waits for.
func describeKeys(k netview.GossipKeys) string {
	since := k.Since.Local().Format("2006-01-02 15:04:05")
	switch k.Phase {
	case "":
		return "the leader has not begun to count their changes"
	case "settled":
		return "settled since " + since
	}
	text := fmt.Sprintf("a change goes on (step %d, %s since %s): ", k.Step, k.Phase, since)
	switch {
	case len(k.Waiting) > 0:
		return text + "waits for " + strings.Join(k.Waiting, ", ")
	case k.Waiting != nil:
		return text + "waits for no node"
	case k.Made < k.Step:
		return text + "waits for this node, and managers know for whom else"
	}
	return text + "this node has made the step, managers know for whom it waits"
}

// tunnels shows how the node encrypts networks, and can start a key rotation.
func tunnels(docker command.Cli) *cobra.Command {
	cmd := show(docker, "tunnels", "How this node encrypts networks: keys, peers, and which were heard", printTunnels)
	cmd.AddCommand(&cobra.Command{
		Use: "rotate", Short: "Have every node make new keys for encrypted networks now", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var begun struct{ Epoch uint64 }
			if err := call(cmd.Context(), docker, http.MethodPost, "rotate", url.Values{}, &begun); err != nil {
				return err
			}
			fmt.Fprintf(docker.Out(),
				"epoch %d has begun; older keys stay valid until every node sends under the new ones\n",
				begun.Epoch)
			return nil
		},
	})
	return cmd
}

func printTunnels(w io.Writer, t netview.Tunnels) {
	switch {
	case t.Missing != "":
		fmt.Fprintf(w, "this node cannot encrypt networks: %s\n", t.Missing)
	case t.OldestEpoch == t.Epoch:
		fmt.Fprintf(w, "keys of epoch %d\n", t.Epoch)
	default:
		fmt.Fprintf(w, "keys of epochs %d and %d, this node sends under %d\n", t.OldestEpoch, t.Epoch, t.SendingEpoch)
	}
	if len(t.Waiting) > 0 {
		fmt.Fprintf(w, "still to send under epoch %d: %s\n", t.Epoch, strings.Join(t.Waiting, ", "))
	}
	row(w, "DEVICE", "PORT", "MTU", "NODE", "ADDRESS", "ENDPOINT", "NEEDED", "ANSWERS", "IN USE", "PUBLIC KEY")
	for _, d := range t.Devices {
		row(w, d.Name, d.Port, d.MTU, "(this one)", "", "", "", "", "", d.Public)
		for _, p := range d.Peers {
			row(w, d.Name, "", "", p.Node, p.Addr, p.Endpoint, p.Partner, p.Live, p.Sends, p.Public)
		}
	}
}

func dataPath(docker command.Cli) *cobra.Command {
	var o options
	var test bool
	cmd := &cobra.Command{
		Use:   "datapath [OPTIONS]",
		Short: "What the self-test of the ways to the other nodes found",
		Long: `What the self-test of the ways to the other nodes found: whether tunnelled packets
arrive, with their checksums, and how large they may be. The node makes it when it
starts, for every new node, and then every ten minutes or so.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			query := url.Values{}
			if test {
				query.Set("test", "1")
			}
			_, err := fetch(cmd, docker, "datapath", query, o, printDataPath)
			return err
		},
	}
	o.flags(cmd)
	cmd.Flags().BoolVar(&test, "test", false, "make the test now")
	return cmd
}

func printDataPath(w io.Writer, d netview.DataPath) {
	row(w, "NODE", "VTEP", "TESTED", "MTU", "TROUBLE")
	for _, way := range d.Peers {
		at, mtu := "not yet", "-"
		if !way.Tested.IsZero() {
			at, mtu = way.Tested.Format("15:04:05"), fmt.Sprint(way.MTU)
		}
		row(w, way.Node, way.VTEP, at, mtu, cmp.Or(way.Trouble, "-"))
	}
	if d.SoftwareChecksums {
		fmt.Fprintln(w, "the kernel fills in the checksums of tunnelled packets, because the network card spoils them")
	}
	fmt.Fprintf(w, "data path: %s (%s)\n", d.Driver, d.Why)
	if len(d.SlowNodes) > 0 {
		fmt.Fprintf(w, "frames for %s: the way there is without Ethernet or with IPsec, so the kernel carries them\n",
			strings.Join(d.SlowNodes, ", "))
	}
	if len(d.DirectNodes) > 0 {
		fmt.Fprintf(w, "direct return: tasks on %s answer this node's clients themselves\n",
			strings.Join(d.DirectNodes, ", "))
	}
	for _, filtered := range []struct {
		format string
		list   []string
	}{
		{"connections to published port %s, so the kernel carries them\n", d.FilteredPorts},
		{"connections from %s, so the kernel carries them\n", d.FilteredClients},
		{"new connections to published port %s, so the kernel decides about them\n", d.FilteredNewPorts},
		{"new connections from %s, so the kernel decides about them\n", d.FilteredNewClients},
	} {
		for _, which := range filtered.list {
			fmt.Fprintf(w, filtered.format, which)
		}
	}
	fmt.Fprintf(w, "packets on overlay networks may have %d bytes\n", d.MTU)
}
