package soak

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal/test/framework/lab"
)

// operation is something that an operator does on purpose. It must succeed, lose no request and log no error, unless
// a fault overlaps it.
type operation struct {
	run func(*cluster, context.Context) error
	// overlaps is set if cluster.repair completes or undoes the operation wherever a fault interrupts it.
	overlaps bool
	// movesAddress is set if the floating address may move, which resets its connections.
	movesAddress bool
	// removesHost is set if a host stops serving, so that requests fail.
	removesHost bool
	// losesHosts is set if the operation includes a power cut, so that the daemons also log errors.
	losesHosts bool
	// restarts is set if a daemon loses its memory.
	restarts bool
	// removesProject is set if the project serves no requests for a while.
	removesProject bool
}

var operations = map[string]operation{
	"deploy":           {run: (*cluster).deployNewer, overlaps: true},
	"deploy-oldest":    {run: (*cluster).deployOldest, overlaps: true},
	"edit-project":     {run: (*cluster).editProject, overlaps: true},
	"lossy-edit":       {run: (*cluster).tryLossyEdit},
	"compose-stop":     {run: stopProjectDatabase, overlaps: true},
	"compose-rm":       {run: removeProjectDatabase, overlaps: true},
	"compose-down":     {run: removeProject, overlaps: true, removesProject: true},
	"compose-rollback": {run: (*cluster).rollBackProject, overlaps: true},
	"rollback":         {run: (*cluster).rollBack, overlaps: true},
	"scale":            {run: (*cluster).scale, overlaps: true},
	"save-snapshot":    {run: commands("snapshot save snapshot.gz"), overlaps: true},
	"restore-snapshot": {run: (*cluster).restoreSnapshot, overlaps: true},
	"move-volume":      {run: (*cluster).moveVolume, overlaps: true},
	"copy-volume":      {run: (*cluster).copyVolume},
	"move-address":     {run: (*cluster).moveAddress, overlaps: true, movesAddress: true},
	"drain":            {run: (*cluster).drain, overlaps: true, movesAddress: true},
	"change-role":      {run: (*cluster).changeRole},
	"rejoin":           {run: (*cluster).rejoin, movesAddress: true, removesHost: true, restarts: true},
	"removed-returns":  {run: (*cluster).removedReturns, movesAddress: true, losesHosts: true, restarts: true},
	"empty-disk":       {run: (*cluster).emptyDiskReturns, movesAddress: true, losesHosts: true, restarts: true},
	"old-disk":         {run: (*cluster).oldDiskReturns, movesAddress: true, losesHosts: true, restarts: true},
	"lose-database":    {run: (*cluster).loseDatabase, movesAddress: true, losesHosts: true, restarts: true},
	"old-database":     {run: (*cluster).oldDatabaseReturns, movesAddress: true, losesHosts: true, restarts: true},
	"clone":            {run: (*cluster).cloneStarts},
	"slow-original":    {run: (*cluster).slowOriginal, movesAddress: true, losesHosts: true},
	"toggle-tunnel":    {run: (*cluster).toggleTunnel, movesAddress: true, removesHost: true, restarts: true},
	"rotate-node-ca":   {run: commands("swarm ca --rotate --quiet"), overlaps: true},
	"rotate-site-ca":   {run: (*cluster).rotateSiteCA},
	"restart-daemon":   {run: (*cluster).restartDaemon, restarts: true},
	"upgrade":          {run: (*cluster).upgrade, restarts: true},
	"undo-upgrade":     {run: (*cluster).undoUpgrade, restarts: true},
	"autolock":         {run: (*cluster).autolock, restarts: true},
	"recover-quorum":   {run: (*cluster).recoverQuorum, losesHosts: true, restarts: true},
	"pass-time":        {run: (*cluster).passTime},
	"switch-off":       {run: (*cluster).switchOff, losesHosts: true, restarts: true},
	"lasting-outage":   {run: (*cluster).lastingOutage, losesHosts: true, restarts: true},
	"authentication":   {run: (*cluster).useAuthentication},
	"team-access":      {run: (*cluster).useTeamAccess},
	"update-image":     {run: (*cluster).updateImage},
	"move-tag":         {run: (*cluster).moveTag},
	"containers":       {run: (*cluster).useContainers},
	"objects":          {run: (*cluster).useObjects},
	"settings":         {run: (*cluster).changeSettings, overlaps: true},
}

func (c *cluster) changeSettings(ctx context.Context) error {
	stay := "swarm use-recommended"
	if c.runsRelease() {
		stay = "volume default-policy stay"
	}
	return c.run(ctx, "swarm join-token --rotate worker", "swarm update --task-history-limit 3",
		"http setup --access-log", "http renew web.soak.test", "http setup --access-log=false",
		"network default-driver overlay", stay, "volume default-policy move")
}

func commands(list ...string) func(*cluster, context.Context) error {
	return func(c *cluster, ctx context.Context) error { return c.run(ctx, list...) }
}

// optionalLabels are the labels that a release may add to the service web. None of them may lose a request.
var optionalLabels = [][]string{
	{"shoal.lb.algorithm: wrr", "shoal.lb.weight: h1=3"}, {"shoal.lb.prefer: local"}, {"shoal.lb.sticky: 2s"},
	{"shoal.mesh.source: nat"}, {"shoal.mesh.return: entry"}, {"shoal.handover: none"},
	{"shoal.ready: accepts", "shoal.ready.timeout: 1m"}, {"shoal.move: start-first", `shoal.rebalance: "off"`},
	{"shoal.http.protocol: h2c"}, {"shoal.http.drain: 5s"}, {"shoal.http.redirect: www.soak.test"},
	{"shoal.http.clients: 10.0.0.0/8"}, {"shoal.allow.mode: enforce"}, {`shoal.remote: "off"`},
}

// httpOptions are optional labels that the previous release does not know.
var httpOptions = []string{
	"shoal.http.hsts: 1d", `shoal.http.compress: "on"`, "shoal.http.header.X-Frame-Options: DENY",
	"shoal.http.max-body: 10m", "shoal.http.rate: 10000/s", `shoal.http.host.80: "*.apps.soak.test"`,
}

func (c *cluster) deployOldest(ctx context.Context) error { return c.deploy(ctx, oldest) }

func (c *cluster) deployNewer(ctx context.Context) error {
	c.deployments++
	r := release{
		Image: pick(c.random, "v1", "v2"), Secret: strconv.Itoa(c.deployments), Replicas: 2 + c.random.IntN(3),
		Database: c.random.IntN(2), Bound: true,
	}
	for _, i := range c.random.Perm(len(optionalLabels))[:3] {
		r.Labels = append(r.Labels, optionalLabels[i]...)
	}
	if !c.runsRelease() && c.deployments%2 == 1 {
		r.Labels = append(r.Labels, httpOptions...)
	}
	if err := errors.Join(c.updateAddresses(ctx), c.deploy(ctx, r)); err != nil {
		return err
	}
	return c.await(ctx, "the new release", func(ctx context.Context) error {
		text, err := c.get(ctx, c.manager().Address, 8080, "/")
		if want := "image=" + r.Image + "\nsecret=" + r.Secret + "\n"; err == nil && !strings.HasSuffix(text, want) {
			err = fmt.Errorf("a task responds with %q instead of %q", text, want)
		}
		return err
	})
}

func (c *cluster) rollBack(ctx context.Context) error {
	err := c.rollBackService(ctx, pick(c.random, "soak_web", "soak_db"))
	for _, service := range c.addressServices() {
		err = errors.Join(err, c.rollBackService(ctx, service))
	}
	return err
}

// rollBackService updates a service first if it has no previous version.
func (c *cluster) rollBackService(ctx context.Context, service string) error {
	previous, err := c.query(ctx, "service inspect --format {{if.PreviousSpec}}yes{{end}} "+service)
	if err == nil && len(previous) == 0 {
		err = c.run(ctx, "service update --quiet --force "+service)
	}
	if err != nil {
		return err
	}
	return c.run(ctx, "service rollback --detach "+service)
}

// moveTag gives a tag another image on one node only. All tasks must follow, although the client sends no digest.
func (c *cluster) moveTag(ctx context.Context) (err error) {
	for _, h := range c.Lab.Hosts() {
		err = errors.Join(err, c.runOn(ctx, h, "image tag soak/app:v1 soak/app:latest"))
	}
	if err == nil {
		err = c.run(ctx, "service create --quiet --no-resolve-image --name tagged --mode global --update-monitor 1s "+
			"--update-parallelism 0 --publish mode=host,published=8083,target=80 soak/app:latest web",
			"image tag soak/app:v2 soak/app:latest", "service update --quiet --no-resolve-image --force tagged")
	}
	for _, h := range c.Lab.Hosts() {
		if err == nil {
			err = c.await(ctx, "the new image on "+h.Name, func(ctx context.Context) error {
				text, err := c.get(ctx, h.Address, 8083, "/")
				if err == nil && !strings.Contains(text, "image=v2") {
					err = fmt.Errorf("its task responds with %q", text)
				}
				return err
			})
		}
	}
	return errors.Join(err, c.run(ctx, "service rm tagged"))
}

func (c *cluster) scale(ctx context.Context) error {
	return c.run(ctx, "service scale --detach soak_web="+strconv.Itoa(1+c.random.IntN(6)))
}

// otherHost returns a random host that has none of the names.
func (c *cluster) otherHost(names ...string) lab.Host {
	return pick(c.random, slices.DeleteFunc(c.Lab.Hosts(),
		func(h lab.Host) bool { return slices.Contains(names, h.Name) })...)
}

// databaseHost returns the host to which the database is bound.
func (c *cluster) databaseHost(ctx context.Context) (lab.Host, error) {
	text, err := c.output(ctx, c.manager(), "volume ls --all-nodes", nil)
	for line := range strings.Lines(text) {
		// The fifth column is the status. The description of a stopped standby copy can also contain the word.
		if f := strings.Fields(line); len(f) > 4 && f[0] == "soak_data" && f[4] == "bound" {
			return c.Lab.Host(f[1])
		}
	}
	return lab.Host{}, errors.Join(fmt.Errorf("the volume of the database is not bound:\n%s", text), err)
}

func (c *cluster) moveVolume(ctx context.Context) error {
	from, err := c.databaseHost(ctx)
	if err != nil {
		return err
	}
	return c.run(ctx, "volume move soak_data "+c.otherHost(from.Name).Name)
}

func (c *cluster) copyVolume(ctx context.Context) error {
	archive, err := c.output(ctx, c.manager(), "volume export --live soak_data", nil)
	if err != nil {
		return err
	}
	to := c.otherHost()
	if _, err := c.output(ctx, c.manager(), "volume import copy "+to.Name, strings.NewReader(archive)); err != nil {
		return err
	}
	return c.runOn(ctx, to, "volume rm copy")
}

func (c *cluster) moveAddress(ctx context.Context) error {
	return c.run(ctx, "address create spare "+c.floating.Next().String(), "address move web "+c.otherHost().Name,
		"address rm spare")
}

func (c *cluster) drain(ctx context.Context) error {
	h := c.otherHost()
	return c.run(ctx, "node drain --move-volumes "+h.Name, "node update --availability active "+h.Name)
}

func (c *cluster) rotateSiteCA(ctx context.Context) error {
	if err := errors.Join(c.run(ctx, "http rotate-ca"), c.trustRoots(ctx)); err != nil {
		return err
	}
	return c.run(ctx, "http rotate-ca --finish")
}

// restartDaemon restarts a random daemon. It then stops the daemon of the database's host until that node is down,
// which the random faults rarely achieve.
func (c *cluster) restartDaemon(ctx context.Context) error {
	h := c.otherHost()
	if err := errors.Join(c.Lab.StopDaemon(ctx, h), c.Lab.StartDaemon(ctx, h), c.Lab.Ready(ctx)); err != nil {
		return err
	}
	h, err := c.databaseHost(ctx)
	if err != nil {
		return err
	}
	c.avoided = h.Name
	err = errors.Join(c.Lab.StopDaemon(ctx, h), c.await(ctx, h.Name+" to be down", func(ctx context.Context) error {
		state, err := c.query(ctx, "node inspect --format {{.Status.State}} "+h.Name)
		if !slices.Contains(state, "down") {
			return errors.Join(fmt.Errorf("its state is %s", state), err)
		}
		return nil
	}))
	sleep(ctx, 2*time.Second) // the other nodes must have received the state
	return errors.Join(err, c.databaseIsReachable(ctx, h), c.Lab.StartDaemon(ctx, h))
}

func (c *cluster) useContainers(ctx context.Context) error {
	return c.runOn(ctx, c.otherHost(),
		"container run -d --name temporary --network soak_default soak/app:v1 web", "container restart temporary",
		"network disconnect soak_default temporary", "network connect soak_default temporary",
		"container pause temporary", "container unpause temporary", "container rename temporary renamed",
		"container update --restart always renamed", "container stop renamed", "container start renamed",
		"container kill renamed", "container rm renamed", "container create --name unused soak/app:v1 web",
		"volume create unused", "container prune --force", "volume prune --all --force", "network prune --force")
}

// sideStack uses the objects that useObjects creates.
const sideStack = `services:
  app: {image: "soak/app:v2", command: [web], networks: [side], configs: [side], secrets: [side], ports: ["8082:80"]}
networks: {side: {external: true}}
configs: {side: {external: true}}
secrets: {side: {external: true}}
`

func (c *cluster) useObjects(ctx context.Context) error {
	if err := os.WriteFile(c.path("side.yaml"), []byte(sideStack), 0o600); err != nil {
		return err
	}
	err := c.run(ctx, "network create --driver overlay side", "config create side side.yaml",
		"secret create side side.yaml", "user create --role reader --token side",
		"stack deploy --project=false -c side.yaml side",
		"service create --detach --name side --network side --replicas 2 soak/app:v1 web",
		"network update --label-add shoal.allow.from=stack side", "service rm side", "stack rm side", "user rm side")
	for _, command := range []string{"network rm side", "config rm side", "secret rm side"} {
		if err == nil { // the tasks use the objects until they have stopped
			err = c.await(ctx, command, func(ctx context.Context) error { return c.run(ctx, command) })
		}
	}
	return err
}
