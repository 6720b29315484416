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
		stack(10, "nft_do_chain nf_hook_slow __ip_queue_xmit") + stack(40, "veth_xmit __dev_queue_xmit tcp_sendmsg")))
	if want := []float64{10, 5, 100, 20, 135}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
	if _, err := shares([]byte(stack(3, "main.ask"))); err == nil {
		t.Error("three samples make a profile")
	}
}
