package main

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	endpoints "github.com/docker/cli/cli/context/docker"
	"github.com/docker/cli/cli/context/store"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/cmd/netctl/provision"
)

// The fields that netctl install adds to the metadata of a Docker context.
const (
	fieldCluster = "ShoalCluster"
	fieldServers = "ShoalServers"
)

// savedCluster is what a context records about its cluster.
type savedCluster struct {
	Context, ID string
	// Servers maps node IDs to SSH destinations. They depend on the user's SSH configuration, so the cluster does not
	// store them.
	Servers map[string]string
}

// loadCluster returns a cluster without an ID unless netctl install has saved the context.
func loadCluster(docker command.Cli, name string) savedCluster {
	saved := savedCluster{Context: name, Servers: map[string]string{}}
	fields := contextFields(docker, name)
	saved.ID, _ = fields[fieldCluster].(string)
	servers, _ := fields[fieldServers].(map[string]any)
	for id, destination := range servers {
		saved.Servers[id], _ = destination.(string)
	}
	return saved
}

// contextFields returns the fields that netctl has added to a context, or nil if the context cannot be read.
func contextFields(docker command.Cli, name string) map[string]any {
	meta, err := docker.ContextStore().GetMetadata(name)
	if err != nil {
		return nil
	}
	context, _ := meta.Metadata.(command.DockerContext)
	return context.AdditionalFields
}

// findCluster returns the context that netctl install has saved for a cluster, or the zero value.
func findCluster(docker command.Cli, id string) (savedCluster, error) {
	names, err := store.Names(docker.ContextStore())
	for _, name := range names {
		if saved := loadCluster(docker, name); id != "" && saved.ID == id {
			return saved, nil
		}
	}
	return savedCluster{}, err
}

// contextFor selects the context of a cluster, whose ID is empty if the cluster is new. It never selects a context
// that belongs to something else.
func contextFor(docker command.Cli, name, id string) (savedCluster, error) {
	if name == "" {
		if saved, err := findCluster(docker, id); err != nil || saved.ID != "" {
			return saved, err
		}
		name = "shoal"
	}
	if err := store.ValidateContextName(name); err != nil {
		return savedCluster{}, fmt.Errorf("invalid --name: %w", err)
	}
	saved := loadCluster(docker, name)
	if _, err := docker.ContextStore().GetMetadata(name); err == nil && (id == "" || saved.ID != id) {
		return saved, fmt.Errorf("the context %[1]s already exists: add --join to add the servers to the current "+
			"cluster, choose another --name for a separate cluster, or run netctl context rm --force %[1]s", name)
	}
	return saved, nil
}

// saveCluster adds the installed servers to a context. With a host, it also sets the context's endpoint, and makes it
// the current context.
func saveCluster(docker command.Cli, saved savedCluster, result provision.Installed, host string) error {
	maps.Copy(saved.Servers, result.Servers)
	meta, err := docker.ContextStore().GetMetadata(saved.Context)
	if err != nil {
		meta = store.Metadata{Name: saved.Context, Endpoints: map[string]any{},
			Metadata: command.DockerContext{Description: "Shoal cluster", AdditionalFields: map[string]any{}}}
	}
	context, err := command.GetDockerContext(meta)
	if err != nil {
		return err
	}
	context.AdditionalFields[fieldCluster], context.AdditionalFields[fieldServers] = result.ClusterID, saved.Servers
	delete(context.AdditionalFields, fieldManagedCluster) // the stored managers may have been replaced
	delete(context.AdditionalFields, fieldManagers)
	if host != "" {
		meta.Endpoints[endpoints.DockerEndpoint] = endpoints.EndpointMeta{Host: host}
	}
	if err := docker.ContextStore().CreateOrUpdate(meta); err != nil || host == "" {
		return err
	}
	previous := docker.ConfigFile().CurrentContext
	docker.ConfigFile().CurrentContext = saved.Context
	if err := docker.ConfigFile().Save(); err != nil {
		return err
	}
	fmt.Fprintf(docker.Out(), "netctl and docker now use the context %s (%s).\n", saved.Context, host)
	if previous == "" {
		previous = command.DefaultContextName
	}
	if previous != saved.Context {
		fmt.Fprintf(docker.Out(), "To switch back, run netctl context use %s.\n", previous)
	}
	for _, name := range []string{client.EnvOverrideHost, command.EnvOverrideContext} {
		if os.Getenv(name) != "" {
			fmt.Fprintf(docker.Err(), "WARNING: %[1]s overrides the current context: unset %[1]s\n", name)
		}
	}
	return nil
}

// contextsOn returns the contexts that connect to a node, among the current context and the context that netctl install
// has saved.
func contextsOn(ctx context.Context, docker command.Cli, clusterID, nodeID string) (names []string, err error) {
	saved, err := findCluster(docker, clusterID)
	if destination := saved.Servers[nodeID]; destination != "" {
		_, endpoint, err := readContext(docker, saved.Context)
		if err == nil && (endpoint.Host == managerURL(destination) || endpoint.Host == "ssh://"+destination) {
			names = append(names, saved.Context)
		}
	}
	current := docker.CurrentContext()
	if current != command.DefaultContextName && !slices.Contains(names, current) && verifiesHosts(docker) {
		// The CLI's own client may have fallen back to another manager.
		if info, err := swarmAt(ctx, docker, selectedHost(docker)); err == nil && info.NodeID == nodeID {
			names = append(names, current)
		}
	}
	return names, err
}

func readContext(docker command.Cli, name string) (meta store.Metadata, endpoint endpoints.EndpointMeta, err error) {
	if meta, err = docker.ContextStore().GetMetadata(name); err == nil {
		endpoint, err = endpoints.EndpointFromContext(meta)
	}
	return meta, endpoint, err
}

// swarmAt queries a host with the credentials of the current context.
func swarmAt(ctx context.Context, docker command.Cli, host string) (swarm.Info, error) {
	c, err := contextClient(docker, host)
	if err != nil {
		return swarm.Info{}, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	found, err := c.Info(ctx, client.InfoOptions{})
	return found.Info.Swarm, err
}

// moveContext points a result of contextsOn at another manager, if the connection to that manager works. A context
// with TLS keeps its certificates, and uses the manager's address addr.
func moveContext(ctx context.Context, docker command.Cli, name string, to provision.Installed, addr string) error {
	meta, endpoint, err := readContext(docker, name)
	if err != nil {
		return err
	}
	var ip netip.Addr
	if strings.HasPrefix(endpoint.Host, "ssh://") {
		endpoint.Host = contextHost(ctx, docker, to)
		err = testContext(ctx, docker, endpoint.Host, to.ClusterID)
	} else if ip, err = netip.ParseAddr(addr); err == nil {
		endpoint.Host = withAddress(endpoint.Host, ip)
		_, err = swarmAt(ctx, docker, endpoint.Host)
	}
	if err != nil {
		return err
	}
	meta.Endpoints[endpoints.DockerEndpoint] = endpoint
	if err := docker.ContextStore().CreateOrUpdate(meta); err != nil {
		return err
	}
	fmt.Fprintf(docker.Out(), "The context %s now connects to %s.\n", name, endpoint.Host)
	return nil
}
