package limits

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// variant is a value with one field at a boundary.
type variant struct {
	// field is the field's path, value says what it is set to.
	field, value string
}

func (v variant) String() string { return v.field + " = " + v.value }

// vary calls each with every field below v, at whatever depth, set to each boundary
// value of its type, the others as they are. What a pointer, list or map lacks is made.
func vary(at string, v reflect.Value, each func(field, value string)) {
	set := func(name string, to reflect.Value) {
		old := reflect.New(v.Type()).Elem()
		old.Set(v)
		v.Set(to.Convert(v.Type()))
		each(at, name)
		v.Set(old)
	}
	switch v.Kind() {
	case reflect.Pointer:
		old := v.Interface()
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
			each(at, "empty")
		}
		vary(at, v.Elem(), each)
		v.Set(reflect.ValueOf(old))
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[netip.Addr]() || v.Type() == reflect.TypeFor[netip.Prefix]() ||
			v.Type() == reflect.TypeFor[time.Time]() {
			return
		}
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				vary(strings.TrimPrefix(at+"."+f.Name, "."), v.Field(i), each)
			}
		}
	case reflect.Slice:
		varyList(at, v, set, each)
	case reflect.Map:
		varyMap(v, set)
	default:
		for _, b := range boundaries(v.Type()) {
			set(b.name, b.value)
		}
	}
}

func varyList(at string, v reflect.Value, set func(string, reflect.Value), each func(string, string)) {
	many := int(api.LimitList.Most) + 1
	set(fmt.Sprint(many, " entries"), reflect.MakeSlice(v.Type(), many, many))
	set("one empty entry", reflect.MakeSlice(v.Type(), 1, 1))
	old := reflect.New(v.Type()).Elem()
	old.Set(v)
	one := reflect.MakeSlice(v.Type(), max(v.Len(), 1), max(v.Len(), 1))
	reflect.Copy(one, v)
	v.Set(one)
	vary(at+"[]", v.Index(0), each)
	v.Set(old)
}

func varyMap(v reflect.Value, set func(string, reflect.Value)) {
	for _, b := range boundaries(v.Type().Key()) {
		m := reflect.MakeMap(v.Type())
		m.SetMapIndex(b.value.Convert(v.Type().Key()), reflect.Zero(v.Type().Elem()))
		set("a key "+b.name, m)
	}
	if v.Type().Elem().Kind() != reflect.String {
		return
	}
	for _, b := range boundaries(v.Type().Elem()) {
		m := reflect.MakeMap(v.Type())
		m.SetMapIndex(reflect.ValueOf("key"), b.value)
		set("a value "+b.name, m)
	}
}

// boundary is a value of a type at which things may break.
type boundary struct {
	name  string
	value reflect.Value
}

func boundaries(t reflect.Type) (all []boundary) {
	add := func(name string, v any) { all = append(all, boundary{name, reflect.ValueOf(v)}) }
	switch t.Kind() {
	case reflect.String:
		add("empty", "")
		add("a letter", "a")
		add("blanks", " \t\n")
		add("invalid UTF-8", "\xff\xfe")
		add("a zero byte", "a\x00b")
		add("as long as allowed, of <", strings.Repeat("<", int(api.LimitText.Most)))
		add("longer than allowed", strings.Repeat("<", int(api.LimitArgument.Most)+1))
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		least, most := int64(-1)<<(t.Bits()-1), int64(uint64(1)<<(t.Bits()-1)-1)
		for _, n := range []int64{least, -1, 0, 1, most / 2, most} {
			add(fmt.Sprint(n), n)
		}
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64, reflect.Uint:
		most := uint64(math.MaxUint64) >> (64 - t.Bits())
		for _, n := range []uint64{0, 1, most / 2, most/2 + 1, most} {
			add(fmt.Sprint(n), n)
		}
	case reflect.Float32, reflect.Float64:
		for _, f := range []float64{-1, 0, 1, math.MaxFloat32} {
			add(fmt.Sprint(f), f)
		}
	case reflect.Bool:
		add("true", true)
		add("false", false)
	}
	return all
}

// walk asks for every variant of spec, which is a pointer. What is refused must be so with
// an answer to a person; accepted takes the answers to the others.
func walk(t *testing.T, spec any, ask func() (int, string), accepted func(variant, string)) {
	t.Helper()
	cases, taken := 0, 0
	vary("", reflect.ValueOf(spec).Elem(), func(field, value string) {
		cases++
		v := variant{field, value}
		code, body := ask()
		if code < http.StatusBadRequest {
			taken++
			accepted(v, body)
			return
		}
		var e common.ErrorResponse
		if err := json.Unmarshal([]byte(body), &e); err != nil || e.Message == "" || len(e.Message) > 10_000 {
			t.Errorf("%s: answered %d %.300q", v, code, body)
		}
	})
	t.Logf("%d cases, %d accepted", cases, taken)
	if taken == 0 || taken == cases {
		t.Errorf("of %d cases %d were accepted: they show nothing", cases, taken)
	}
}

// TestEveryFieldOfAService sets each field of a service to values that things break at.
// What is accepted is planned, shown, changed and removed; what is not is refused.
func TestEveryFieldOfAService(t *testing.T) {
	m := newTestManager(t)
	m.must("POST", "/networks/create", network.CreateRequest{Name: "app", Driver: "overlay"})
	var spec swarm.ServiceSpec
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
		Image: "shoal/whoami:latest", Mounts: []mount.Mount{{Type: mount.TypeTmpfs, Target: "/tmp"}},
		Ulimits: []*container.Ulimit{{Name: "nofile"}},
	}
	spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "app"}}
	alive := map[string]variant{}
	walk(t, &spec, func() (int, string) { return m.do("POST", "/services/create", spec) },
		func(v variant, body string) {
			var created swarm.ServiceCreateResponse
			if err := json.Unmarshal([]byte(body), &created); err != nil {
				t.Fatal(err)
			}
			if alive[created.ID] = v; len(alive) == 200 {
				m.liveAndDie(alive)
			}
		})
	m.liveAndDie(alive)
	t.Logf("the largest log entry had %d bytes", m.largest)
}

// liveAndDie follows services from their creation to their removal.
func (m *testManager) liveAndDie(services map[string]variant) {
	m.Helper()
	m.await("all services are planned", func(v *store.View) bool {
		for id := range services {
			if !planned(v, v.Service(id)) {
				return false
			}
		}
		return true
	})
	for _, path := range []string{"/services?status=true", "/tasks", "/networks", "/networks/app?verbose=true"} {
		m.must("GET", path, nil)
	}
	m.restores()
	for id, v := range services {
		m.must("GET", "/services/"+id+"?insertDefaults=true", nil)
		s := *m.store.View().Service(id)
		s.Spec.TaskTemplate.ForceUpdate = 7
		if code, body := m.do("POST", fmt.Sprintf("/services/%s/update?version=%d", id, s.Version.Index),
			s.Spec); code != http.StatusOK {
			m.Errorf("%s: cannot be updated: %d %.300s", v, code, body)
		}
		if code, body := m.do("DELETE", "/services/"+id, nil); code != http.StatusOK {
			m.Errorf("%s: cannot be removed: %d %.300s", v, code, body)
		}
	}
	m.await("nothing is left of the services",
		func(v *store.View) bool { return len(v.Services())+len(v.Tasks()) == 0 })
	clear(services)
}

// planned says whether the planners have come to an end with a service: its tasks run, or
// say why they do not.
func planned(v *store.View, s *api.Service) bool {
	tasks := v.TasksByService(s.ID)
	if r := s.Spec.Mode.Replicated; r != nil && len(tasks) < int(*r.Replicas) {
		return false
	}
	for _, t := range tasks {
		if t.Status.State != swarm.TaskStateRunning && t.Status.Err == "" {
			return false
		}
	}
	return true
}

// TestEveryFieldOfANetwork does the same with networks. One that is accepted gets its
// subnet and identifier.
func TestEveryFieldOfANetwork(t *testing.T) {
	m := newTestManager(t)
	req := network.CreateRequest{Name: "app", Driver: "overlay"}
	walk(t, &req, func() (int, string) { return m.do("POST", "/networks/create", req) }, func(v variant, body string) {
		var created network.CreateResponse
		if err := json.Unmarshal([]byte(body), &created); err != nil {
			t.Fatal(err)
		}
		m.await(v.String()+" has a subnet", func(v *store.View) bool { return v.Network(created.ID).VNI != 0 })
		m.must("GET", "/networks/"+created.ID+"?verbose=true", nil)
		m.must("DELETE", "/networks/"+created.ID, nil)
	})
	m.restores()
}

// TestEveryFieldOfANode and of the swarm: what is accepted can be shown, and changed back.
func TestEveryFieldOfANode(t *testing.T) {
	m := newTestManager(t)
	before := m.store.View().Node(m.nodeID).Spec
	spec := before
	update := func(spec swarm.NodeSpec) (int, string) {
		return m.do("POST", fmt.Sprintf(
			"/nodes/%s/update?version=%d", m.nodeID, m.store.View().Node(m.nodeID).Version.Index),
			spec)
	}
	walk(t, &spec, func() (int, string) { return update(spec) }, func(v variant, _ string) {
		m.must("GET", "/nodes", nil)
		if code, body := update(before); code != http.StatusOK {
			t.Errorf("%s cannot be changed back: %d %.300s", v, code, body)
		}
	})
	m.restores()
}

func TestEveryFieldOfTheSwarm(t *testing.T) {
	m := newTestManager(t)
	before := m.store.View().Cluster().Spec
	spec := before
	update := func(spec swarm.Spec) (int, string) {
		return m.do("POST", fmt.Sprintf("/swarm/update?version=%d", m.store.View().Cluster().Version.Index), spec)
	}
	walk(t, &spec, func() (int, string) { return update(spec) }, func(v variant, _ string) {
		m.must("GET", "/swarm", nil)
		if code, body := update(before); code != http.StatusOK {
			t.Errorf("%s cannot be changed back: %d %.300s", v, code, body)
		}
	})
	m.restores()
}
