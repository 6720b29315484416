//go:build lab

package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/node/runtime/runtimetest"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// image has Debian's restic and BusyBox, like restic's own image. No registry listens at its address.
const image = "127.0.0.1:1/restic:latest"

type operator struct {
	*testing.T
	dir string
}

func (o operator) must(errs ...error) {
	o.Helper()
	if err := errors.Join(errs...); err != nil {
		o.Fatal(err)
	}
}

// try runs a shell command in which netctl connects to a host. Its output must match the pattern.
func (o operator) try(h lab.Host, line, pattern string) error {
	cmd := exec.CommandContext(o.Context(), "sh", "-ec", line)
	cmd.Dir, cmd.Env = o.dir, []string{
		"PATH=" + filepath.Dir(labtest.Program(o, "netctl")) + ":" + os.Getenv("PATH"), "HOME=" + o.dir,
		"DOCKER_HOST=unix://" + h.Socket, "RESTIC_REPOSITORY=" + o.dir + "/repository", "RESTIC_PASSWORD=it's $ecret",
	}
	out, err := cmd.CombinedOutput()
	if err != nil || !regexp.MustCompile(pattern).Match(out) {
		return fmt.Errorf("%s: %v, and the output should match %q:\n%s", line, err, pattern, out)
	}
	o.Logf("%s $ %s\n%s", time.Now().Format(time.TimeOnly), line, out)
	return nil
}

func (o operator) run(h lab.Host, line, pattern string) {
	o.Helper()
	o.must(o.try(h, line, pattern))
}

func (o operator) await(h lab.Host, line, pattern string) {
	o.Helper()
	labtest.Eventually(o, time.Minute, line, func() error { return o.try(h, line, pattern) })
}

func (o operator) writeImage() {
	files := fstest.MapFS{"tmp": {Mode: fs.ModeDir | 0o777}}
	add := func(name, source string) {
		content, err := os.ReadFile(source)
		o.must(err)
		files[name] = &fstest.MapFile{Data: content, Mode: 0o755}
	}
	for name, program := range map[string]string{"bin/sh": "busybox", "bin/restic": "restic"} {
		path, err := exec.LookPath(program)
		need.Feature(o, program, err)
		add(name, path)
		if libraries, err := exec.Command("ldd", path).Output(); err == nil { // fails for a static program
			for _, library := range regexp.MustCompile(`/\S+`).FindAllString(string(libraries), -1) {
				add(strings.TrimPrefix(library, "/"), library)
			}
		}
	}
	file, err := os.Create(filepath.Join(o.dir, "image.tar"))
	o.must(err)
	o.must(runtimetest.WriteImage(file, files, dockerspec.DockerOCIImageConfig{}, image), file.Close())
}

func TestRestoreAfterTheLossOfAllServers(t *testing.T) {
	o := operator{t, t.TempDir()}
	o.writeImage()
	l := labtest.Up(t, lab.Config{
		Hosts: 4, NoCluster: true, Dir: "/run/shoal-backup", Prefix: "bkup", Subnet: "10.97.188.0/24",
	})
	h := l.Hosts()
	join := func(manager, worker lab.Host) {
		o.run(manager, "netctl swarm join-token -q worker >token", "")
		o.run(worker, fmt.Sprintf("netctl swarm join --token $(cat token) %s:2377", manager.Address), "")
	}
	o.run(h[0], "netctl load -i image.tar; netctl swarm init --advertise-addr "+h[0].Address.String(), "")
	join(h[0], h[1])
	create := func(options string) {
		o.run(h[0], "netctl service create -d -l shoal.volume=stay "+options+" "+image+" sh -c 'sleep 1d'", "")
	}
	create("--name db -l shoal.volume.standby=1h --mount src=rows,dst=/rows --mount src=log,dst=/log " +
		"-l shoal.backup.live=/media --mount src=media,dst=/media")
	create("--name ring -l shoal.volume.standby=1h --replicas 2 --replicas-max-per-node 1 --mount src=part,dst=/part")
	create("--name cache --mount src=uncopied,dst=/data")
	o.await(h[0], `netctl exec db.1 sh -c 'echo row >/rows/f; echo entry >/log/f; chmod 710 /rows; chown 7:8 /rows'
		netctl exec db.1 sh -c 'echo photo >/media/f'
		for i in 1 2; do netctl exec ring.$i sh -c "echo part$i >/part/f"; done`, "")
	o.await(h[0], "netctl volume sync rows; netctl volume sync --from h1 part; netctl volume sync --from h2 part", "")
	o.run(h[0], "for h in h1 h2; do netctl volume export --standby --from $h part 2>/dev/null | tar -xO; done | sort",
		"^part1\npart2\n$")
	o.run(h[0], "! netctl volume sync media", "no standby copy")
	o.run(h[0], "! netctl service update -d --label-add shoal.volume.exclude=/typo db", "not the target of a mount")
	o.run(h[0], "! netctl backup now", "not set up")
	o.run(h[0], "netctl exec db.1 sh -c 'echo first >/rows/late'", "")
	o.run(h[0], "netctl backup schedule --cron @yearly --image "+image+" || netctl service logs shoal-backup",
		"(?s)not part of the off-site backup: uncopied of cache.*is uploaded")
	const late = "restic -q dump --tag volume=rows latest /rows/_data/late"
	o.run(h[0], late, "^first\n$")
	o.run(h[0], "netctl exec db.1 sh -c 'echo second >/rows/late'; netctl backup now; "+late, "\nsecond\n$")
	o.run(h[0], "restic -q dump --tag volume=media,live latest /media/_data/f; restic -q key list",
		"(?s)^photo\n.* shoal-backup ")
	o.run(h[0], "! (netctl service inspect shoal-backup; netctl service logs shoal-backup) 2>&1 | grep -F '$ecret'", "")

	o.must(l.PowerCut(t.Context(), h[0]), l.PowerCut(t.Context(), h[1]))
	o.run(h[2], "restic -q dump --tag cluster latest /cluster >cluster; ls repository/snapshots >before", "")
	o.run(h[2], "! RESTIC_PASSWORD= netctl snapshot restore cluster", "encrypted with the password")
	o.run(h[2], "netctl snapshot restore cluster --advertise-addr "+h[2].Address.String(), "")
	o.run(h[2], "! netctl backup now", "backups are paused")
	o.run(h[2], "! netctl backup resume", "not restored yet")
	o.run(h[2], "! netctl backup restore", "(?s)uploaded live.*Restored volumes: 4.*"+
		"provides the image \\S+ of service db.*"+
		"part of node h. was not restored.*add a node.*uncopied of node h. was not restored: it has no backup")
	o.run(h[2], "netctl load -i image.tar; netctl volume release uncopied", "")
	join(h[2], h[3])
	o.await(h[2], "netctl node ls", "h4 +Ready")
	o.run(h[2], "netctl backup restore", "restoring part on h4.*\nRestored volumes: 1")
	o.await(h[2], `netctl exec db.1 sh -c 'cat /rows/f /log/f /media/f; stat -c "%a %u:%g" /rows'
		for i in 1 2; do netctl exec ring.$i sh -c 'cat /part/f'; done`, "^row\nentry\nphoto\n710 7:8\npart1\npart2\n$")
	o.run(h[2], "ls repository/snapshots | cmp - before; ! netctl status", "backups are paused")
	o.run(h[2], "netctl backup resume || netctl service logs shoal-backup", "is uploaded")
	o.run(h[2], "netctl exec db.1 sh -c 'rm /log/f'; netctl backup now", "(?s)keeps the earlier data.*is uploaded")
	o.run(h[2], "netctl service scale -d db=0", "")
	o.await(h[2], "netctl volume rm media", "media")
}
