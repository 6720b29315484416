package sim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	dockernet "github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/test/framework/lab"
)

// Operator changes the cluster through the Docker API of any manager that
// answers, and remembers what was acknowledged.
type Operator struct {
	c *Cluster

	mu       sync.Mutex
	rng      *rand.Rand
	networks map[string]string         // acknowledged, id by name
	services map[string]desiredService // acknowledged, by name
	removed  map[string]bool           // ids of what was acknowledged to be gone
}

// desiredService is a service as it was acknowledged last.
type desiredService struct {
	id   string
	spec swarm.ServiceSpec
}

// NewOperator returns an operator who has done nothing yet.
func NewOperator(c *Cluster, rng *rand.Rand) *Operator {
	return &Operator{
		c:        c,
		rng:      rng,
		networks: map[string]string{},
		services: map[string]desiredService{},
		removed:  map[string]bool{},
	}
}

// writeTimeout bounds a write with all its tries.
const writeTimeout = 45 * time.Second

// manager picks a manager that most others hear.
func (o *Operator) manager() *Host {
	hosts := o.c.Managers()
	hosts = slices.DeleteFunc(hosts, func(h *Host) bool {
		l := o.c.Leader()
		return l == nil || !o.c.underlay.Reachable(h.addr, l.addr)
	})
	if len(hosts) == 0 {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return hosts[o.rng.IntN(len(hosts))]
}

// askTimeout bounds one request that changes what should run.
const askTimeout = 10 * time.Second

// ask makes one request to one manager.
func ask(ctx context.Context, h *Host, method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return h.call(ctx, method, path, in, out)
}

// insist repeats a write until it is acknowledged. Each try is told of the
// managers' newest state, since an earlier one may have been committed without
// anybody hearing of it.
func (o *Operator) insist(ctx context.Context, what string, try func(ctx context.Context, h *Host) error) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	last := errUnreachable
	for {
		if h := o.manager(); h != nil {
			if last = try(ctx, h); last == nil {
				return nil
			}
			// One that was just demoted is forbidden to write: the next one is asked.
			if status := lab.Status(last); status > 0 && status < 500 && status != http.StatusForbidden {
				return fmt.Errorf("%s on %s at %s: %w", what, h.name, time.Now().Format(time.StampMilli), last)
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: %w (%w)", what, last, ctx.Err())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// CreateNetwork makes an overlay network.
func (o *Operator) CreateNetwork(ctx context.Context, name string) error {
	var reply struct{ ID string }
	err := o.insist(ctx, "create network "+name, func(ctx context.Context, h *Host) error {
		err := ask(ctx, h, http.MethodPost, "/networks/create",
			dockernet.CreateRequest{Name: name, Driver: "overlay", Scope: "swarm"}, &reply)
		if lab.Status(err) == http.StatusConflict {
			if n := managerView(h).NetworkByName(name); n != nil { // an earlier try went through
				reply.ID, err = n.ID, nil
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.networks[name] = reply.ID
	return nil
}

// CreateService makes a service.
func (o *Operator) CreateService(ctx context.Context, spec swarm.ServiceSpec) error {
	var reply struct{ ID string }
	err := o.insist(ctx, "create service "+spec.Name, func(ctx context.Context, h *Host) error {
		err := ask(ctx, h, http.MethodPost, "/services/create", spec, &reply)
		// An earlier attempt may have succeeded. As in Docker, a port conflict is reported before a name conflict.
		if status := lab.Status(err); status == http.StatusConflict || status == http.StatusBadRequest {
			if s := managerView(h).ServiceByName(spec.Name); s != nil {
				reply.ID, err = s.ID, nil
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.services[spec.Name] = desiredService{reply.ID, spec}
	return nil
}

// UpdateService changes a service's spec.
func (o *Operator) UpdateService(ctx context.Context, name string, change func(*swarm.ServiceSpec)) error {
	o.mu.Lock()
	w := o.services[name]
	o.mu.Unlock()
	spec, err := copySpec(w.spec)
	if err != nil {
		return err
	}
	change(&spec)
	err = o.insist(ctx, "update service "+name, func(ctx context.Context, h *Host) error {
		s := managerView(h).Service(w.id)
		if s == nil {
			return errNotKnownYet
		}
		path := "/services/" + w.id + "/update?version=" + strconv.FormatUint(s.Version.Index, 10)
		return ask(ctx, h, http.MethodPost, path, spec, nil)
	})
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.services[name] = desiredService{w.id, spec}
	return nil
}

func copySpec(s swarm.ServiceSpec) (out swarm.ServiceSpec, err error) {
	raw, err := json.Marshal(s)
	if err == nil {
		err = json.Unmarshal(raw, &out)
	}
	return out, err
}

// RemoveService removes a service.
func (o *Operator) RemoveService(ctx context.Context, name string) error {
	o.mu.Lock()
	w := o.services[name]
	delete(o.services, name) // from here on either may be
	o.mu.Unlock()
	err := o.insist(ctx, "remove service "+name, func(ctx context.Context, h *Host) error {
		err := ask(ctx, h, http.MethodDelete, "/services/"+w.id, nil, nil)
		if lab.Status(err) == http.StatusNotFound {
			return o.gone(ctx, w.id)
		}
		return err
	})
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.removed[w.id] = true
	return nil
}

// errNotKnownYet means that a manager lags behind the leader.
var errNotKnownYet = errors.New("this manager has not applied the change yet")

// gone says whether a service that a manager does not know is really gone: a
// manager may not have heard of it yet, nor a new leader have read all of its own
// log. Whoever has had a change committed has everything before it.
func (o *Operator) gone(ctx context.Context, id string) error {
	l := o.c.Leader()
	if l == nil {
		return errors.New("no manager leads")
	}
	if commitNothing(ctx, l) == nil && managerView(l).Service(id) == nil {
		return nil
	}
	return errNotKnownYet
}

// desired returns what was acknowledged: services by name, networks by name, and
// the ids of what is gone.
func (o *Operator) desired() (services map[string]desiredService, networks map[string]string, removed map[string]bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.services), maps.Clone(o.networks), maps.Clone(o.removed)
}

// replicas is how many tasks a desired state asks for on a cluster with that many nodes.
func (w desiredService) replicas(nodes int) int {
	if w.spec.Mode.Global != nil {
		return nodes
	}
	if r := w.spec.Mode.Replicated; r != nil && r.Replicas != nil {
		return int(*r.Replicas)
	}
	return 1
}

// taskIsFor says whether a task is one of the service that should run.
func (w desiredService) taskIsFor(t *api.Task) bool { return t.ServiceID == w.id && t.ShouldRun() }
