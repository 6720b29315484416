package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/docker/docker/api/types/swarm"

	"shoal/cmd/netctl/client"
	"shoal/internal/input"
)

// destinations returns the SSH destination of each node. For a node that neither the flags nor the context name, it
// combines the node's address with the user and port of the endpoint. A tunnel node's address is unreachable from
// outside the cluster, so its endpoint label takes the place of the address.
func destinations(c cluster, saved map[string]string, flags []string, endpoint string) ([]string, error) {
	user, port := "root@", ""
	if u, err := url.Parse(endpoint); err == nil && u.Scheme == "ssh" {
		user, port = strings.TrimPrefix(u.User.String()+"@", "@"), u.Port()
	}
	var all []string
	for _, n := range c.nodes {
		host := n.Status.Addr
		if c.isTunnelNode(n.ID) {
			host = endpointOf(n)
		}
		if host != "" {
			host = user + strings.TrimSuffix(net.JoinHostPort(host, port), ":")
		}
		all = append(all, cmp.Or(saved[n.ID], host))
	}
	for _, flag := range flags {
		name, destination, found := strings.Cut(input.Trim(flag), "=")
		if !found {
			return nil, errors.New("invalid --ssh: use NODE=[USER@]HOST[:PORT]")
		}
		name = input.Trim(name)
		i := slices.IndexFunc(c.nodes, func(n swarm.Node) bool {
			return n.ID == name || strings.EqualFold(nameOf(n), name)
		})
		if i < 0 {
			return nil, fmt.Errorf("invalid --ssh: netctl node ls does not list a node %q", name)
		}
		all[i] = destination
	}
	var errs []error
	for i, n := range c.nodes {
		if all[i] == "" {
			errs = append(errs, fmt.Errorf("node %s has no known SSH address: add --ssh %[1]s=USER@HOST", nameOf(n)))
		}
	}
	return all, errors.Join(errs...)
}

// connectAll connects to every node, and checks that each destination leads to the right machine.
func (u *upgrader) connectAll(ctx context.Context) error {
	saved, err := u.Saved(u.cluster.ID)
	if err != nil {
		return err
	}
	if u.cluster.tunnels, err = u.Cluster.readTunnels(ctx); err != nil {
		return err
	}
	all, err := destinations(u.cluster, saved, u.Destinations, u.Endpoint)
	if err != nil {
		return err
	}
	var errs []error
	for i, n := range u.cluster.nodes {
		srv, err := parseDestination(all[i])
		if err != nil {
			return err
		}
		u.printf("%s: checking node %s", srv, nameOf(n))
		if err = u.connect(ctx, srv); err == nil {
			err = srv.identify(ctx, n)
		}
		if err != nil {
			errs = append(errs,
				fmt.Errorf("%s: %w\n    To connect differently, add --ssh %s=USER@HOST", srv, err, nameOf(n)))
		}
	}
	return errors.Join(errs...)
}

// identify reads the server's facts, and fails unless it is the given node. A daemon that is broken or locked does not
// report its ID, so its host name is compared.
func (s *server) identify(ctx context.Context, n swarm.Node) error {
	if err := s.readFacts(ctx); err != nil {
		return err
	}
	same := s.hasState && s.hostname == n.Description.Hostname
	if s.running && s.readMembership(ctx) == nil && s.isMember() {
		same = s.membership.NodeID == n.ID
		if drift, err := client.Drift.Call(ctx, s.Shoal, nil); err == nil {
			s.drift = drift.Differences
		}
	}
	if !same {
		return fmt.Errorf("the server %s does not run node %s", s.hostname, nameOf(n))
	}
	s.membership.NodeID = n.ID
	return nil
}
