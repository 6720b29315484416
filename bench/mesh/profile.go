package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"shoal/bench/mesh/load"
	"shoal/bench/stats"
)

// part is where a request's time goes. A sample belongs to the first part that has a function of its stack, seen from
// the innermost one.
type part struct {
	name      string
	functions *regexp.Regexp
}

var parts = []part{
	{"programs", regexp.MustCompile(`^(bpf_prog_|tcx_run|cls_bpf_classify)`)},
	{"conntrack", regexp.MustCompile(`^(nf_conntrack_in|nf_confirm|ipv[46]_(conntrack_|confirm|defrag))`)},
	{"NAT", regexp.MustCompile(`^(nf_nat_|ip_vs_)`)},
	{"second route lookup", regexp.MustCompile(`^ip6?_route_me_harder`)},
	{"filter chains", regexp.MustCompile(`^(nf_hook_slow|nft_do_chain)`)},
	{"sockets", regexp.MustCompile(`^(tcp_v[46]_rcv|udp(v6)?_rcv|__udp[46]_lib_rcv|__tcp_transmit_skb|.*_sendmsg)$`)},
	{"links and routing", regexp.MustCompile(`^(__dev_queue_xmit|net_rx_action|process_backlog|do_softirq.*|` +
		`handle_softirqs|__netif_receive_skb.*|__ip_queue_xmit|ip_send_skb|inet6_csk_xmit|ip6_send_skb)$`)},
}

// Each round samples a contender for profileSlices slices, and takes samplesPerSlice samples in each slice.
const profileSlices, samplesPerSlice = 5, 800

// profileAll prints where the time of a request goes, for every contender of each scenario. It needs perf. The
// stacks of the last round stay in the directory of the results, for flame graphs.
func profileAll(ctx context.Context, o options, scenarios []scenario) error {
	fmt.Print("| scenario | contender |")
	for _, p := range parts {
		fmt.Print(" ", p.name, " |")
	}
	fmt.Print(" all |\n|---|---|", strings.Repeat("---|", len(parts)+1), "\n")
	for _, s := range scenarios {
		rounds := make([][][]float64, len(s.contenders))
		for range o.rounds {
			for i, c := range s.contenders {
				got, err := profileOne(ctx, o, s, c)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", s.Name, c.Name, err)
				}
				rounds[i] = append(rounds[i], got)
			}
		}
		for i, c := range s.contenders {
			fmt.Printf("| %s | %s | %s |\n", s.Name, c.Name, strings.Join(sharesOf(rounds[i]), " | "))
		}
	}
	return nil
}

// sharesOf returns the median of each part over rounds, and then that of the whole, in percent of the time of the
// sockets. These do the same for every contender, so a processor whose speed changes does not disturb the result.
func sharesOf(rounds [][]float64) (out []string) {
	for i := range len(parts) + 1 {
		var values []float64
		for _, r := range rounds {
			values = append(values, r[i])
		}
		slices.Sort(values)
		out = append(out, fmt.Sprintf("%.0f", stats.Quantile(values, 0.5)))
	}
	return out
}

// profileOne samples the requests of a contender, and returns the shares of the parts and then of the whole.
func profileOne(ctx context.Context, o options, s scenario, c contender) ([]float64, error) {
	file := filepath.Join(o.out, "perf.data")
	defer os.Remove(file)
	var pids []string
	for _, pid := range c.busy {
		pids = append(pids, fmt.Sprint(pid))
	}
	// perf takes samples for as long as cat runs.
	record := exec.CommandContext(ctx, "perf", "record", "-qgBN", "-m", "16M", "-e", "cpu-clock", "-o", file,
		"-c", fmt.Sprint(o.slice.Nanoseconds()/samplesPerSlice), "-p", strings.Join(pids, ","),
		"--", "sh", "-c", "echo; exec cat")
	record.Stderr = os.Stderr
	in, inErr := record.StdinPipe()
	out, outErr := record.StdoutPipe()
	if err := errors.Join(inErr, outErr, record.Start()); err != nil {
		return nil, fmt.Errorf("%w: install linux-perf", err)
	}
	_, err := out.Read(make([]byte, 1))
	if err == nil {
		_, err = c.client.do(ctx,
			load.Job{Kind: load.Ask, Target: c.target, UDP: s.udp, Conns: o.conns, Length: profileSlices * o.slice})
	}
	if err := errors.Join(err, in.Close(), record.Wait()); err != nil {
		return nil, err
	}
	stacks, err := exec.CommandContext(ctx, "perf", "script", "-i", file, "-F", "ip,sym").Output()
	if err != nil {
		return nil, fmt.Errorf("perf script: %w", err)
	}
	if err := os.WriteFile(filepath.Join(o.out, s.Name+"."+c.Name+".stacks"), stacks, 0o644); err != nil {
		return nil, fmt.Errorf("save the stacks: %w", err)
	}
	return shares(stacks)
}

// shares sorts the stacks that perf script has printed into the parts. What no part has is the work of the client, of
// the server and of their system calls, and counts as that of the sockets.
func shares(stacks []byte) ([]float64, error) {
	counts := make([]float64, len(parts)+1)
	sockets := slices.IndexFunc(parts, func(p part) bool { return p.name == "sockets" })
	for stack := range bytes.SplitSeq(bytes.TrimSpace(stacks), []byte("\n\n")) {
		at := -1
		for _, word := range bytes.Fields(stack) {
			if at = slices.IndexFunc(parts, func(p part) bool { return p.functions.Match(word) }); at >= 0 {
				break
			}
		}
		if at < 0 {
			at = sockets
		}
		counts[at]++
		counts[len(parts)]++
	}
	const fewest = 100
	base := counts[sockets]
	if base < fewest {
		return nil, fmt.Errorf("perf has taken %.0f samples only", counts[len(parts)])
	}
	for i := range counts {
		counts[i] *= 100 / base
	}
	return counts, nil
}
