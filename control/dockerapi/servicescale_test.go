package dockerapi

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

func scaling(labels ...string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{}
		for _, label := range labels {
			name, value, _ := strings.Cut(label, "=")
			s.Labels[name] = value
		}
	}
}

func withReplicas(n *uint64) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.Mode.Replicated = &swarm.ReplicatedService{Replicas: n} }
}

func TestLabelsForScalingAreDoneOrRefused(t *testing.T) {
	c := newManager(t)
	c.upgrade()
	const some, zero = "shoal.scale=2..10", "shoal.scale=0..10"
	volume := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/v"}}
	}
	global := func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }
	for want, s := range map[string]swarm.ServiceSpec{
		`replica range "10..2"`:       spec("x", scaling("shoal.scale=10..2")),
		`replica range "0..0"`:        spec("x", scaling("shoal.scale=0..0")),
		`replica range "2-10"`:        spec("x", scaling("shoal.scale=2-10")),
		`replica range ""`:            spec("x", scaling("shoal.scale=")),
		"70 CPUs per task":            spec("x", scaling(some, "shoal.scale.cpu=70")),
		"512 bytes per task":          spec("x", scaling(some, "shoal.scale.memory=512")),
		"must be lowercase":           spec("x", scaling("Shoal.scale=1..3")),
		"a replica range is required": spec("x", scaling("shoal.scale.cpu=1")),
		`per-task target "NaN"`:       spec("x", scaling(some, "shoal.scale.cpu=NaN")),
		`per-task target "0"`:         spec("x", scaling(some, "shoal.scale.memory=0%")),
		"a percentage requires":       spec("x", scaling(some, "shoal.scale.memory=70%")),
		"a query requires all of":     spec("x", scaling(some, "shoal.scale.query=up")),
		"invalid Prometheus URL":      spec("x", scaling(some, "shoal.scale.query.url=prometheus:9090")),
		"not contain credentials":     spec("x", scaling(some, "shoal.scale.query.url=http://a:b@c")),
		"from 10s to 24h":             spec("x", scaling(some, "shoal.scale.cooldown=5")),
		"only replicated services":    spec("x", scaling(some), global),
		"cannot be counted per task":  spec("x", scaling(some, "shoal.scale.connections=5"), attach("host")),
		"or the host network":         spec("x", scaling(zero), attach("host")),
		"shoal.move=start-first":      spec("x", scaling(zero), volume),
		"a port with the protocol udp": spec("x", scaling(zero),
			publish(swarm.PortConfig{TargetPort: 53, Protocol: "udp"})),
		"start-first is not supported": spec("x", scaling("shoal.move=start-first"), global),
		"never move to another node":   spec("x", scaling("shoal.failover.delay=1m"), global),
		"use start-first or stop-f":    spec("x", scaling("shoal.move=never")),
	} {
		if code, body := c.do("POST", "/services/create", s); code != 400 ||
			!strings.Contains(strings.ReplaceAll(body, `\"`, `"`), want) {
			t.Errorf("%v: %d %s, want %s", s.Labels, code, body, want)
		}
	}
	c.create(spec("typed", scaling("shoal.scale= 0 .. 3\r", "shoal.scale.cpu= 50 %", "shoal.scale.memory=1g",
		"shoal.move=start-first "), volume))
}

func TestADeployDoesNotResetTheReplicas(t *testing.T) {
	c, label := newManager(t), scaling("shoal.scale=2..10")
	c.upgrade()
	id := c.create(spec("web", label, withReplicas(new(uint64(3)))))
	before := c.store.View().Service(id)
	grown := before.Copy()
	grown.Scaled = &api.Scaled{Replicas: 7, At: time.Now(), Reason: "scaled from 3 to 7: load"}
	c.commit(api.Update(grown))
	m, _ := eventOf(store.Change{Old: before, New: c.store.View().Service(id)}, time.Now())
	if a := m.Actor.Attributes; a["replicas.new"] != "7" || a["reason"] != grown.Scaled.Reason {
		t.Errorf("the event says %v", a)
	}
	file := func(label func(*swarm.ServiceSpec), replicas uint64) swarm.ServiceSpec {
		return spec("web", label, withReplicas(&replicas))
	}
	edit := func(label func(*swarm.ServiceSpec), replicas uint64) swarm.ServiceSpec {
		var shown swarm.Service
		c.get("/services/web", &shown)
		label(&shown.Spec)
		withReplicas(&replicas)(&shown.Spec)
		return shown.Spec
	}
	zero := scaling("shoal.scale=0..5")
	for _, step := range []struct {
		what, query string
		spec        swarm.ServiceSpec
		answer      string
		want        uint64
	}{
		{"the same file", "", file(label, 3), "web has 7 replicas instead of 3", 7},
		{"service update", "", edit(label, 7), "null", 7},
		{"a file without replicas", "", spec("web", label, withReplicas(nil)), "null", 7},
		{"a rollback", "&rollback=previous", spec("web"), "null", 7},
		{"service scale to the file's number", "", edit(label, 3), "null", 3},
		{"service scale", "", edit(label, 9), "null", 9},
		{"the file after that", "", file(label, 3), "web has 9 replicas instead of 3", 9},
		{"beyond the range", "", edit(label, 0), "0 replicas is outside that range", 9},
		{"another range", "", edit(zero, 9), "null", 5},
		{"to zero by hand", "", edit(zero, 0), "null", 0},
		{"no label", "", edit(scaling(), 0), "no longer starts on incoming connections", 0},
	} {
		_, body := c.do("POST", "/services/web/update?version="+version(c.store.View().Service(id))+step.query,
			step.spec)
		var shown swarm.Service
		c.get("/services/web", &shown)
		if got := *shown.Spec.Mode.Replicated.Replicas; got != step.want || !strings.Contains(body, step.answer) {
			t.Errorf("%s: %d replicas, want %d; the answer: %s", step.what, got, step.want, body)
		}
	}
}

// TestScaleWhileTheLeaderWrites lets the leader write to an autoscaled service between a client's read and its update.
func TestScaleWhileTheLeaderWrites(t *testing.T) {
	finishUpdate := func(s *api.Service) { s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateCompleted} }
	autoscale := func(s *api.Service) { s.Scaled = &api.Scaled{Replicas: 7, At: time.Now(), Reason: "load"} }
	for _, row := range []struct {
		name        string
		write       func(*api.Service)
		asked, want uint64
	}{
		{"scale while an update completes", finishUpdate, 2, 2},
		{"scale while the autoscaler scales", autoscale, 2, 2},
		{"update while the autoscaler scales", autoscale, 3, 7},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := newManager(t)
			c.upgrade()
			id := c.create(spec("web", scaling("shoal.scale=2..10"), withReplicas(new(uint64(3)))))
			var read swarm.Service
			c.get("/services/web", &read)
			readVersion := version(c.store.View().Service(id))
			written := c.store.View().Service(id).Copy()
			row.write(written)
			c.commit(api.Update(written))
			c.get("/services/web", new(swarm.Service)) // another client reads the newer version
			withReplicas(&row.asked)(&read.Spec)
			code, body := c.do("POST", "/services/web/update?version="+readVersion, read.Spec)
			if got := c.store.View().Service(id).Replicas(); code != 200 || got != row.want {
				t.Errorf("%d replicas, want %d; the response: %d %s", got, row.want, code, body)
			}
		})
	}
}

func TestShownReplicasAreBounded(t *testing.T) {
	var shown shownReplicas
	s := &api.Service{Scaled: &api.Scaled{Replicas: 3}}
	const last = 2*shownReplicasMax + 1
	for s.Version.Index = 1; s.Version.Index <= last; s.Version.Index++ {
		shown.record(s)
	}
	for version, want := range map[uint64]bool{1: false, last - shownReplicasMax: true, last: true} {
		if _, known := shown.at(s.ID, version); known != want {
			t.Errorf("version %d is known: %t, want %t", version, known, want)
		}
	}
}
