package standby

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/dockerapi/wire"
	"shoal/node/agent"
	"shoal/node/volume"
)

// pair is a source with the volumes data and logs, and a target. Tests set the hooks between the rounds.
type pair struct {
	*testing.T
	source, target       *Keeper
	sourceDir, targetDir string
	stopTarget           func()
	server               *httptest.Server
	standby              api.VolumeStandby
	assigned             atomic.Pointer[agent.Assigned]

	// Unless idle is set, the volume logs changes before every request, so that every round pauses.
	idle bool
	// version is the agreed protocol version.
	version int
	// cutAfter ends each response after that many bytes. received counts the bytes in both directions.
	cutAfter, received atomic.Int64
	fetch              atomic.Pointer[func() error]
	outdated           atomic.Pointer[map[string]uint64]
	duringPause        atomic.Pointer[func() error]
	afterPause         atomic.Pointer[func()]
	paused             atomic.Pointer[[]string]
}

func (p *pair) must(errs ...error) {
	p.Helper()
	if err := errors.Join(errs...); err != nil {
		p.Fatal(err)
	}
}

// newPair returns a pair whose copy is on the node to. All requests over the network come from the node "target".
func newPair(t *testing.T, to string) *pair { return newPairOn(t, to, t.TempDir()) }

func newPairOn(t *testing.T, to, targetDir string) *pair {
	p := &pair{T: t, sourceDir: t.TempDir(), targetDir: targetDir, version: api.ProtocolVersion}
	p.standby = api.VolumeStandby{
		ID: "copy", Volumes: []string{"data", "logs"}, From: "source", To: to, Interval: time.Hour,
		Images: []api.MoveImage{{Name: "db"}},
	}
	p.assigned.Store(&agent.Assigned{})
	p.cutAfter.Store(1 << 40)
	p.outdated.Store(&map[string]uint64{})
	p.source, _ = p.start("source", p.sourceDir)
	for _, name := range p.standby.Volumes {
		p.must(p.mount(name, name+"-user"), p.write(name, "file", "first"))
	}
	root, err := ca.NewRoot(time.Now())
	csr, _, csrErr := ca.NewRequest()
	p.must(err, csrErr)
	issued, err := root.Issue(csr, ca.Identity{NodeID: "target", Role: swarm.NodeRoleWorker, ClusterID: "c"},
		time.Now(), 0)
	p.must(err)
	block, _ := pem.Decode(issued)
	cert, err := x509.ParseCertificate(block.Bytes)
	p.must(err)
	router := wire.NewRouter(p.source.cfg.Logger)
	p.source.Mount(router)
	p.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{cert}}}
		router.ServeHTTP(w, r)
	}))
	t.Cleanup(p.server.Close)
	p.target = p.source
	if to != "source" {
		p.target, p.stopTarget = p.start(to, p.targetDir)
	}
	return p
}

func (p *pair) start(nodeID, dir string) (k *Keeper, stop func()) {
	logger := slog.New(slog.DiscardHandler)
	volumes, err := volume.Open(volume.Config{Dir: dir, Kernel: &volume.Machine{}, Logger: logger})
	p.must(err)
	k, err = New(Config{Volumes: volumes, Freezer: p, RequestReport: func() {}, Logger: logger})
	p.must(err)
	ctx, cancel := context.WithCancel(p.Context())
	var running sync.WaitGroup
	running.Go(func() {
		k.Run(ctx, Member{
			NodeID: nodeID, Assigned: func() agent.Assigned { return *p.assigned.Load() }, Post: p.post,
			OutdatedVolumes: func() map[string]uint64 { return *p.outdated.Load() },
			FetchImage: func(ctx context.Context, _, _ string) error {
				if fetch := p.fetch.Load(); fetch != nil {
					return (*fetch)()
				}
				<-ctx.Done()
				return ctx.Err()
			},
		})
	})
	p.Cleanup(running.Wait)
	p.await(func() bool { return k.member.Load() != nil })
	return k, func() { cancel(); running.Wait() }
}

func (p *pair) restartTarget() {
	p.stopTarget()
	p.target, p.stopTarget = p.start(p.standby.To, p.targetDir)
}

func (p *pair) While(ctx context.Context, ids []string, _ time.Duration, work func(context.Context) error) (
	time.Duration, error,
) {
	p.paused.Store(&ids)
	if hook := p.duringPause.Load(); hook != nil {
		if err := (*hook)(); err != nil {
			return 0, err
		}
	}
	if hook := p.afterPause.Load(); hook != nil {
		defer (*hook)()
	}
	return time.Millisecond, work(ctx)
}

func (p *pair) Write(b []byte) (int, error) {
	p.received.Add(int64(len(b)))
	return len(b), nil
}

func (p *pair) post(ctx context.Context, _, path string, query url.Values, body io.Reader) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, p.server.URL+path+"?"+query.Encode(),
		io.TeeReader(body, p))
	if err == nil && !p.idle {
		err = p.write("logs", "clock", time.Now().String())
	}
	if err != nil {
		return nil, err
	}
	res, err := p.server.Client().Do(req)
	if err != nil {
		return nil, api.Errorf(api.Unavailable, "the source is unreachable: %s", err) // as peer.Client does
	}
	if res.StatusCode != http.StatusOK {
		return nil, errors.Join(errors.New(res.Status), res.Body.Close())
	}
	return stream{io.TeeReader(io.LimitReader(res.Body, p.cutAfter.Load()), p), func() { _ = res.Body.Close() }}, nil
}

func (p *pair) mount(name, container string) error {
	_, err := p.source.cfg.Volumes.Mount(p.Context(), volume.Use{
		Spec: volume.Spec{Name: name, Labels: map[string]string{"of": name}}, Container: container, Task: container,
	})
	return err
}

func (p *pair) path(name, file string) string { return filepath.Join(p.sourceDir, name, "_data", file) }

func (p *pair) write(name, file, content string) error {
	path := p.path(name, file)
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o600))
}

func (p *pair) await(done func() bool) {
	p.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !done(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			p.Fatalf("timed out with the reports %+v", p.target.Reports())
		}
	}
}

func (p *pair) assign(s api.VolumeStandby) {
	cluster := &api.Cluster{ClusterVersion: api.ClusterVersion{Managers: p.version, Nodes: p.version}}
	p.assigned.Store(&agent.Assigned{Cluster: cluster, VolumeStandbys: map[string]*api.VolumeStandby{s.ID: &s}})
	p.target.Wake()
}

// round requests a round and checks its result. It then withdraws the assignment, so that no retry follows.
func (p *pair) round(want api.StandbyFailure) (report api.StandbyReport) {
	p.Helper()
	p.standby.Requested++
	p.received.Store(0)
	p.assign(p.standby)
	p.await(func() bool {
		report = (&api.Node{ReportedState: api.ReportedState{Standbys: p.target.Reports()}}).StandbyReport("copy")
		return report.Requested == p.standby.Requested
	})
	p.assign(api.VolumeStandby{ID: p.standby.ID}) // the source keeps its manifests
	if report.Failure != want {
		p.Fatalf("the round ended with %+v, want the failure %q", report, want)
	}
	return report
}

func (p *pair) open() *Generation {
	p.Helper()
	g, err := p.target.Open("copy")
	p.must(err)
	return g
}

// expect checks data/file in a generation, and closes the generation.
func (p *pair) expect(g *Generation, want string) {
	p.Helper()
	defer g.Close()
	v := g.Volumes["data"]
	if got, err := os.ReadFile(filepath.Join(v.Dir, "file")); string(got) != want || v.Labels["of"] != "data" {
		p.Fatalf("the copy contains %.20q with the labels %v, want %.20q: %v", got, v.Labels, want, err)
	}
}
