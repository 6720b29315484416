package containers

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func isOverlay(n Network) bool {
	return !n.Bridge && api.PredefinedNetwork(n.Target) == nil && !strings.HasPrefix(n.Target, SharePrefix)
}

func overlaysOf(networks []Network) (out []swarm.NetworkAttachmentConfig) {
	for _, n := range networks {
		if isOverlay(n) {
			n.DriverOpts = maps.Clone(n.DriverOpts) // the managers know only the interface name
			maps.DeleteFunc(n.DriverOpts, func(name, _ string) bool { return name != api.InterfaceNameOption })
			out = append(out, n.NetworkAttachmentConfig)
		}
	}
	return out
}

func errNoSwarm() error {
	return api.Errorf(api.Unavailable, "this node is not part of a swarm, so the container cannot join its overlay "+
		"networks: join a swarm, or remove the container from them with docker network disconnect")
}

// attachRequest returns the request that attaches a container to the overlay networks among networks. With an empty
// record, the request only looks the networks up.
func attachRequest(r Record, networks []Network) api.AttachRequest {
	out := api.AttachRequest{TaskID: r.TaskID, ContainerID: r.ID, Name: r.Name, Networks: overlaysOf(networks),
		StaticAddrs: map[string][]netip.Addr{}}
	for _, n := range networks {
		if isOverlay(n) && len(n.Addrs) > 0 {
			out.StaticAddrs[n.Target] = n.Addrs
		}
	}
	return out
}

// resolveOverlays returns the IDs and names of the overlay networks among networks, if they accept the container.
func (s *Store) resolveOverlays(ctx context.Context, networks []Network) ([]api.AttachedNetwork, error) {
	request := attachRequest(Record{}, networks)
	if len(request.Networks) == 0 {
		return nil, nil
	}
	reply, err := s.lookUp(ctx, request)
	if err == nil && len(request.StaticAddrs) > 0 && reply.Version < api.AttachVersion {
		err = errOldManagers("--ip and --ip6 on an overlay network")
	}
	return reply.Networks, err
}

func (s *Store) lookUp(ctx context.Context, request api.AttachRequest) (api.AttachReply, error) {
	cluster := s.cfg.Cluster()
	if cluster == nil {
		return api.AttachReply{}, api.Errorf(api.Invalid, "network %s not found", request.Networks[0].Target)
	}
	reply, err := cluster.Attach(ctx, request)
	if api.KindOf(err) == api.NotFound {
		err = api.Errorf(api.Invalid, "%w", err)
	}
	if err == nil && len(reply.Networks) != len(request.Networks) {
		err = fmt.Errorf("requested %d networks, but the manager returned %d",
			len(request.Networks), len(reply.Networks))
	}
	return reply, err
}

func errOldManagers(feature string) error {
	return api.Errorf(api.Unavailable, "%s require version %d of Shoal's protocol on every manager: upgrade the "+
		"managers", feature, api.AttachVersion)
}

// resolveRecreatedOverlays is resolveRecreatedBridges for overlay networks, whose ids only the managers know. It
// returns the new record.
func (s *Store) resolveRecreatedOverlays(ctx context.Context, e *entry) (Record, error) {
	r := s.record(e)
	networks := slices.Clone(r.Request.Networks)
	for i, n := range networks {
		if isOverlay(n) {
			networks[i].Target = r.NetworkNames[i]
		}
	}
	found, err := s.resolveOverlays(ctx, networks)
	if err != nil {
		return r, fmt.Errorf("%w: re-create the network, or remove the container from it with docker network "+
			"disconnect", err)
	}
	for i, n := range networks {
		if isOverlay(n) {
			networks[i].Target, found = found[0].ID, found[1:]
		}
	}
	r.Request.Networks = networks
	r.Allocation.Interfaces = nameInterfaces(networks, r.Allocation.Attachments, nil)
	return r, s.change(e, func(now *Record) { now.Request.Networks, now.Allocation = networks, r.Allocation })
}

// requested returns the managers' attachments without the overlay networks that the record does not list. The two
// differ while a running container is connected or disconnected.
func (r *Record) requested(attachments []swarm.NetworkAttachment) []swarm.NetworkAttachment {
	return slices.DeleteFunc(slices.Clone(attachments), func(at swarm.NetworkAttachment) bool {
		listed := slices.ContainsFunc(r.Request.Networks, func(n Network) bool { return n.Target == at.Network.ID })
		return len(at.Addresses) > 0 && !listed && !slices.Contains(r.NetworkNames, at.Network.Spec.Name)
	})
}

func networkIDs(attachments []swarm.NetworkAttachment) (ids []string) {
	for _, at := range attachments {
		ids = append(ids, at.Network.ID)
	}
	return ids
}

func overlayIDs(networks []Network) (ids []string) {
	for _, n := range overlaysOf(networks) {
		ids = append(ids, n.Target)
	}
	return ids
}
