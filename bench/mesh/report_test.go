package main

import (
	"encoding/xml"
	"errors"
	"io"
	"math"
	"slices"
	"strings"
	"testing"
)

func twoRounds() []round {
	a, b := key{"vip-local", nameDirect, valueRequests}, key{"vip-local", nameShoal, valueRequests}
	return []round{{values: map[key]float64{a: 100, b: 50}}, {values: map[key]float64{a: 10, b: 20}},
		{values: map[key]float64{a: 7}}}
}

func TestCompare(t *testing.T) {
	f := compare(twoRounds(), key{"vip-local", nameShoal, valueRequests}, key{"vip-local", nameDirect, valueRequests})
	if f.Rounds != 2 || f.Median != 35 || f.Ratio != 1.25 || f.Low != 0.5 || f.High != 2 {
		t.Errorf("%+v", f)
	}
	if f := compare(nil, key{}, key{}); f != (figure{}) {
		t.Errorf("%+v", f)
	}
}

func TestTableAndPicture(t *testing.T) {
	s := scenario{Name: "vip-local", What: "a < b", contenders: []contender{{Name: nameDirect}, {Name: nameShoal}}}
	rounds := twoRounds()
	rounds[0].failed, rounds[0].words = map[way]int{{"vip-local", nameShoal}: 3}, "refused"
	r := summarize(options{}, machine{Kernel: "6.1", CPU: "a & b"}, []scenario{s}, rounds)
	text := table(r)
	for _, want := range []string{
		"35 (1.25, 0.50–2.00)", "vip-local: a < b", "Linux 6.1", "3 connections failed, the first: refused"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
	if err := r.whole(); err == nil || !strings.Contains(err.Error(), "vip-local, direct: no connections") {
		t.Error(err)
	}
	for decoder := xml.NewDecoder(strings.NewReader(picture(r))); ; {
		if _, err := decoder.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if ratio, low, high := bar(figure{Ratio: 2, Low: 1, High: 4}, true); ratio != 0.5 || low != 0.25 || high != 1 {
		t.Error(ratio, low, high)
	}
	if ratio, _, _ := bar(figure{}, true); math.IsInf(ratio, 0) {
		t.Error(ratio)
	}
}

// TestGoalsCompareWhatIsAdded: CPU time counts beyond what the direct way costs.
func TestGoalsCompareWhatIsAdded(t *testing.T) {
	cpu := func(contender string) key { return key{"port-remote", contender, valueCPU} }
	rounds := []round{{values: map[key]float64{cpu(nameDirect): 10, cpu(nameSwarm): 30, cpu(nameShoal): 15}}}
	if got := goals(rounds); len(got) != 1 || got[0].Figure.Ratio != 0.25 {
		t.Errorf("%+v", got)
	}
	if rounds[0].values[cpu(nameSwarm)] != 30 {
		t.Error("the rounds have changed")
	}
}

// TestShares: a sample belongs to the innermost part of its stack, and the sockets are the measure of all.
func TestShares(t *testing.T) {
	stack := func(times int, functions string) string {
		return strings.Repeat("\tffff "+strings.ReplaceAll(functions, " ", "\n\tffff ")+"\n\n", times)
	}
	got, err := shares([]byte(stack(150, "tcp_ack tcp_v4_rcv process_backlog") + stack(50, "main.ask") +
		stack(20, "htab_lookup bpf_prog_12ab_from_wire process_backlog tcp_sendmsg") +
		stack(2, "hash_conntrack_raw nf_conntrack_in nf_hook_slow") + stack(4, "nf_nat_ipv4_out nf_hook_slow") +
		stack(6, "fib_table_lookup ip_route_me_harder nf_route_table_hook4 nf_hook_slow") +
		stack(10, "nft_do_chain nf_hook_slow __ip_queue_xmit") + stack(40, "veth_xmit __dev_queue_xmit tcp_sendmsg")))
	if want := []float64{10, 1, 2, 3, 5, 100, 20, 141}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
	if _, err := shares([]byte(stack(3, "main.ask"))); err == nil {
		t.Error("three samples make a profile")
	}
}

func TestTargets(t *testing.T) {
	rate := func(scenario, contender string) key { return key{scenario, contender, valueRequests} }
	var rounds []round
	for _, shoal := range []float64{80, 90, 100} {
		rounds = append(rounds, round{values: map[key]float64{
			rate("port-local", nameDirect): 100, rate("port-local", nameRaw): 70,
			rate("port-local", withEBPF(nameShoal)): shoal,
			rate("vip-remote", nameHosts):           200, rate("vip-remote", nameDirect): 120,
			rate("vip-remote", withEBPF(nameOverlay)): 150,
		}})
	}
	text := table(summarize(options{}, machine{}, nil, rounds))
	for _, want := range []string{
		"same node | 0.900 (0.800–1.000) | raw 0.700 (0.700–0.700) | ≥ 0.85 | met, but the interval",
		"underlay | 0.750 (0.750–0.750) | plain VXLAN 0.600 (0.600–0.600) | ≥ 0.87 | missed |",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
	if strings.Contains(text, "UDP") || strings.Contains(text, "real Docker swarm") {
		t.Errorf("the report has rows that were not measured:\n%s", text)
	}
}

func TestRatiosToTheRealSwarm(t *testing.T) {
	at := func(contender, value string) key { return key{"port-remote", contender, value} }
	text := table(summarize(options{}, machine{}, nil, []round{{values: map[key]float64{
		at(nameDockerSwarm, valueRequests): 40, at(nameSwarm, valueRequests): 50,
		at(nameDirect, valueCPU): 10, at(nameDockerSwarm, valueCPU): 30, at(nameSwarm, valueCPU): 20,
	}}}))
	const want = "| swarm reconstruction | port-remote | 1.250 (1.250–1.250) | – | 0.500 (0.500–0.500) |"
	if !strings.Contains(text, want) {
		t.Errorf("no %q in\n%s", want, text)
	}
}

func TestFocus(t *testing.T) {
	o := options{focus: "targets"}
	all := []contender{{Name: nameDirect}, {Name: nameRaw}, {Name: nameProxy}, {Name: nameSwarm}}
	got := o.selected([]scenario{{Name: "vip-local", contenders: all}, {Name: "port-local", contenders: all}})
	if len(got) != 1 || len(got[0].contenders) != 2 || got[0].contenders[1].Name != nameRaw {
		t.Errorf("selected %+v, want direct and raw in port-local", got)
	}
	if !o.measures(valueCPU) || o.measures(valueConnects) || o.wantsContender(nameDockerSwarm) {
		t.Error("the targets require only the job that measures requests, and no real swarm")
	}
}

func TestCostIgnoresDisturbedRounds(t *testing.T) {
	var rounds []round
	for _, micros := range []float64{900, 480, 700, 496, 496, 496, 650, 800} {
		rounds = append(rounds, round{values: map[key]float64{
			{"port-udp", nameBefore, valueLoadedP50}:         micros,
			{"port-udp", nameBefore, valueRequests}:          100,
			{"port-udp", withEBPF(nameShoal), valueRequests}: 110,
		}})
	}
	text := table(summarize(options{focus: focusCost, conns: 16}, machine{}, nil, rounds))
	const want = "| port-udp | shoal+ebpf, before | 30000 | 31000 | 1.100 (1.100–1.100) |"
	if !strings.Contains(text, want) {
		t.Errorf("no %q in\n%s", want, text)
	}
}
