package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/testbed"
)

const (
	againName = "figures-again"
	againPort = 18450
)

// againSubnet is the subnet of every second network, so that a new network can get the subnet of a removed one.
var againSubnet = netip.MustParsePrefix("10.250.250.0/24")

// recreate removes a service with its network and creates both again at once, with the same names and the same port,
// many times.
func recreate(ctx context.Context, l *lab.Lab, rounds int) (err error) {
	s := &testbed.Testbed{Lab: l}
	defer func() { err = errors.Join(err, again(context.WithoutCancel(ctx), s, true)) }()
	var reached, answered []time.Duration
	for i := range rounds + 1 {
		removing := time.Now()
		if err := again(ctx, s, i == 0); err != nil {
			return err
		}
		creating := time.Now()
		id, err := createAgain(ctx, s, i%2 == 0)
		if err != nil {
			return err
		}
		created := time.Now()
		if err := reachedEverywhere(ctx, s, id); err != nil {
			return fmt.Errorf("round %d: %w", i, err)
		}
		if i == 0 { // the first round replaces nothing
			continue
		}
		reached, answered = append(reached, time.Since(creating)), append(answered, created.Sub(removing))
		fmt.Printf("round %2d: removed and created after %d ms, reached by name and port from every host after %d ms\n",
			i, answered[i-1].Milliseconds(), reached[i-1].Milliseconds())
	}
	fmt.Println("the API's answers to removal and creation:", distribution(answered))
	fmt.Println("creation → reached by name and port from every host:", distribution(reached))
	return nil
}

// again removes the service and the network. With missing it is no error if they do not exist.
func again(ctx context.Context, s *testbed.Testbed, missing bool) error {
	for _, path := range []string{"/services/", "/networks/"} {
		if err := s.Lab.Call(ctx, http.MethodDelete, path+againName, nil, nil); err != nil && !missing {
			return err
		}
	}
	return nil
}

func createAgain(ctx context.Context, s *testbed.Testbed, named bool) (serviceID string, err error) {
	req := network.CreateRequest{Name: againName, Driver: "overlay"}
	if named {
		req.IPAM = &network.IPAM{Config: []network.IPAMConfig{{Subnet: againSubnet}}}
	}
	if err := s.Lab.Call(ctx, http.MethodPost, "/networks/create", req, nil); err != nil {
		return "", err
	}
	spec := lab.Service(againName, 0, lab.Global, lab.Attached(againName), lab.Published(againPort, network.TCP))
	var made swarm.ServiceCreateResponse
	err = s.Lab.Call(ctx, http.MethodPost, "/services/create", spec, &made)
	return made.ID, err
}

// reachedEverywhere waits until the new service answers on every host: at its published port, and by its name from
// the task there. Answers of the removed service's tasks do not count.
func reachedEverywhere(ctx context.Context, s *testbed.Testbed, serviceID string) error {
	tasks, err := s.Running(ctx, serviceID, len(s.Lab.Hosts()))
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	errs := make([]error, 2*len(tasks))
	for i, h := range s.Lab.Hosts() {
		wg.Go(func() {
			address := net.JoinHostPort(h.Address.String(), strconv.Itoa(againPort))
			errs[2*i] = testbed.Await(ctx, "an answer at "+address, func(ctx context.Context) error {
				return answers(ctx, tasks, address, (&net.Dialer{}).DialContext)
			})
		})
	}
	for i, t := range tasks {
		wg.Go(func() {
			errs[2*i+1] = testbed.Await(ctx, "an answer to "+againName+" in task "+t.ID,
				func(ctx context.Context) error { return answersByName(ctx, tasks, t) })
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// answersByName looks up the service's name in a task's network namespace, and sends a request to the address.
func answersByName(ctx context.Context, tasks []swarm.Task, from swarm.Task) error {
	dial := func(ctx context.Context, kind, address string) (net.Conn, error) {
		return netns.Dial(ctx, fmt.Sprintf("/proc/%d/ns/net", lab.Pid(from)), kind, address)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, kind, _ string) (net.Conn, error) {
		return dial(ctx, kind, "127.0.0.11:53")
	}}
	found, err := resolver.LookupNetIP(ctx, "ip4", againName+".")
	if err != nil {
		return err
	}
	if len(found) != 1 {
		return fmt.Errorf("%s is %v", againName, found)
	}
	return answers(ctx, tasks, net.JoinHostPort(found[0].Unmap().String(), "80"), dial)
}

// answers sends one request. It returns an error unless the answer comes from the address of one of the tasks. It
// does not compare names, because new tasks have the names of removed ones.
func answers(
	ctx context.Context,
	tasks []swarm.Task,
	address string,
	dial func(context.Context, string, string) (net.Conn, error),
) error {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}, Timeout: time.Second}
	local, err := netip.ParseAddrPort(line(ctx, &client, "http://"+address+"/", "local="))
	if err != nil {
		return fmt.Errorf("nobody answers at %s: %w", address, err)
	}
	for _, t := range tasks {
		for _, a := range t.NetworksAttachments {
			if slices.ContainsFunc(a.Addresses, func(p netip.Prefix) bool { return p.Addr() == local.Addr().Unmap() }) {
				return nil
			}
		}
	}
	return fmt.Errorf("%s answers at %s, which is no task's", local, address)
}
