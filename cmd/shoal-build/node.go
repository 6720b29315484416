package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"

	"github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/util/network"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/node/builder/protocol"
)

// node asks shoald.
type node struct{ transport *http.Transport }

func newNode(start protocol.Start) *node {
	socket := filepath.Join(start.ExecDir, protocol.NodeSocket)
	return &node{&http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
}

// ask sends question as JSON and decodes the first value of the answer into result. Either may be nil. The caller
// closes what is returned.
func (n *node) ask(ctx context.Context, method, path string, question, result any) (io.Closer, error) {
	var body bytes.Buffer
	if question != nil {
		if err := json.NewEncoder(&body).Encode(question); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://shoald"+path, &body)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	answer, err := n.transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("send a request to shoald: %w", err)
	}
	if answer.StatusCode != http.StatusOK {
		refusal := apiError{answer.Status}
		_ = json.NewDecoder(answer.Body).Decode(&refusal) // without a message, the status is one
		err = errors.New(refusal.Message)
	} else if result != nil {
		err = json.NewDecoder(answer.Body).Decode(result)
	}
	if err != nil {
		return nil, errors.Join(err, answer.Body.Close())
	}
	return answer.Body, nil
}

// call is ask for an answer that ends.
func (n *node) call(ctx context.Context, method, path string, question, result any) error {
	answer, err := n.ask(ctx, method, path, question, result)
	if err != nil {
		return err
	}
	return answer.Close()
}

// nodeNetworks implements network.Provider with the networks that shoald has at a path.
type nodeNetworks struct {
	node *node
	path string
}

func (nodeNetworks) Close() error { return nil }

func (p nodeNetworks) New(ctx context.Context, _ string, _ network.NamespaceOptions) (network.Namespace, error) {
	// ctx may end the wait, but not the network: that stays until the step's processes have gone.
	held, release := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, release)()
	n := &stepNetwork{release: release}
	var err error
	if n.answer, err = p.node.ask(held, http.MethodPost, p.path, nil, &n.Network); err != nil {
		release()
		return nil, err
	}
	return n, nil
}

// stepNetwork implements network.Namespace. The node keeps it while the answer is open.
type stepNetwork struct {
	protocol.Network
	answer  io.Closer
	release context.CancelFunc
}

func (n *stepNetwork) Set(s *specs.Spec) error {
	s.Linux.Namespaces = slices.DeleteFunc(s.Linux.Namespaces,
		func(ns specs.LinuxNamespace) bool { return ns.Type == specs.NetworkNamespace })
	if n.Namespace != "" {
		s.Linux.Namespaces = append(s.Linux.Namespaces,
			specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: n.Namespace})
	}
	at := slices.IndexFunc(s.Mounts, func(m specs.Mount) bool { return m.Destination == "/etc/resolv.conf" })
	if at < 0 {
		return errors.New("the build step has no /etc/resolv.conf mount to replace with the node's file")
	}
	s.Mounts[at].Source = n.ResolvConf
	return nil
}

func (n *stepNetwork) Close() error {
	defer n.release()
	return n.answer.Close()
}

// Sample reports no traffic, which only the history of builds would show.
func (*stepNetwork) Sample() (*types.NetworkSample, error) { return nil, nil }
