package edits

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"shoal/control/api/labels"
)

// service is a service of the Compose file. app identifies its application, and survives a change of the name.
type service struct {
	name, app, image, protection string
	version                      int
	mounts                       []*volume
}

// volume is a mount of the Compose file. The source of an anonymous volume is empty.
type volume struct {
	source, target, override string
	readOnly                 bool
}

var (
	sources = []string{
		"", "one", "two", "./data", "./data", "./data/sub", "./site", "./site", "./site/sub", ".", "tmpfs", "/a", "/b",
	}
	targets     = []string{ImageVolume, ImageVolume + "/sub", "/app", "/store"}
	protections = []string{labels.AllowFrom, labels.AllowTo}
)

// fileEdits change the project without deploying it. They receive a random service and one of its mounts.
var fileEdits = map[string]func(r *run, s *service, v *volume){
	"add-mount": func(r *run, s *service, _ *volume) { r.addMount(s) },
	"remove-mount": func(_ *run, s *service, v *volume) {
		s.mounts = slices.DeleteFunc(s.mounts, func(other *volume) bool { return other == v })
	},
	"change-source": func(r *run, _ *service, v *volume) { v.source = r.pickSource() },
	"change-target": func(r *run, s *service, v *volume) { v.target = cmp.Or(r.freeTarget(s), v.target) },
	"change-kind":   func(r *run, _ *service, v *volume) { v.override = pick(r.random, "data", "files") },
	"toggle-ro":     func(_ *run, _ *service, v *volume) { v.readOnly = !v.readOnly },
	"swap-sources": func(r *run, _ *service, v *volume) {
		other := cmp.Or(pick(r.random, pick(r.random, r.services...).mounts...), v)
		v.source, other.source = other.source, v.source
	},
	"change-image": func(_ *run, s *service, _ *volume) {
		s.image = map[string]string{PlainImage: VolumeImage, VolumeImage: PlainImage}[s.image]
	},
	"change-env":     func(_ *run, s *service, _ *volume) { s.version++ },
	"rename-service": func(r *run, s *service, _ *volume) { s.name = r.unique("renamed") },
	"add-service": func(r *run, _ *service, _ *volume) {
		name := r.unique("web")
		r.services = append(r.services, &service{name: name, app: name, image: PlainImage})
		r.addMount(r.services[len(r.services)-1])
	},
	"drop-service": func(r *run, s *service, _ *volume) {
		if len(r.services) > 1 {
			r.services = slices.DeleteFunc(r.services, func(other *service) bool { return other == s })
		}
	},
	"protect": func(r *run, s *service, _ *volume) {
		s.protection = map[string]string{"": pick(r.random, protections...)}[s.protection]
	},
	"run-locally": func(r *run, s *service, _ *volume) {
		for _, v := range s.mounts {
			if strings.HasPrefix(v.source, ".") && !v.readOnly {
				r.files[filepath.Join(v.source, pick(r.random, "", "sub"), recordFile)] = r.unique("local") + "\n"
			}
		}
	},
	"edit-file":    func(r *run, _ *service, _ *volume) { r.files["site/index"] = r.unique("version") },
	"gitignore":    func(r *run, _ *service, _ *volume) { r.files[".gitignore"] = pick(r.random, "data", "sub", "") },
	"new-checkout": func(r *run, _ *service, _ *volume) { r.newCheckout() },
}

func (r *run) newCheckout() {
	r.checkout, r.files = filepath.Join(r.stack, r.unique("checkout")), map[string]string{"site/index": "version"}
}

func (r *run) unique(prefix string) string {
	r.serial++
	return fmt.Sprint(prefix, r.serial)
}

// pickSource returns no absolute path if nodes can be lost, because all nodes see the same directories.
func (r *run) pickSource() string {
	if source := pick(r.random, sources...); !r.changesNodes || !filepath.IsAbs(source) {
		return source
	}
	return "one"
}

func (r *run) freeTarget(s *service) string {
	return pick(r.random, slices.DeleteFunc(slices.Clone(targets), func(target string) bool {
		return slices.ContainsFunc(s.mounts, func(v *volume) bool { return v.target == target })
	})...)
}

func (r *run) addMount(s *service) {
	if target := r.freeTarget(s); target != "" {
		s.mounts = append(s.mounts, &volume{source: r.pickSource(), target: target})
	}
}

func (r *run) formatMount(v *volume) string {
	short := ":" + v.target + map[bool]string{true: ":ro"}[v.readOnly]
	switch {
	case v.source == "":
		return "{type: volume, target: " + v.target + "}"
	case v.source == "tmpfs":
		return "{type: tmpfs, target: " + v.target + "}"
	case filepath.IsAbs(v.source):
		return filepath.Join(r.Dir, r.stack, v.source) + short
	case v.source[0] == '.' && v.override != "":
		return fmt.Sprintf("{type: bind, source: %s, target: %s, read_only: %t, x-shoal-mount: %s}", v.source, v.target,
			v.readOnly, v.override)
	}
	return v.source + short
}

const serviceFormat = `  %s:
    image: %s
    environment: [APP=%s, VERSION=%d]
    volumes: [%s]
    stop_signal: SIGKILL
    deploy:
      labels: {%s}
      placement: {constraints: [node.hostname %s]}
      restart_policy: {delay: 100ms}
      update_config: {monitor: 1ms}
      rollback_config: {monitor: 1ms}
`

// writeCheckout writes the Compose file and the other files of the project.
func (r *run) writeCheckout() (err error) {
	text, placement := "volumes: {one: {}, two: {}, media: {}}\nservices:\n", "!= "+r.Hosts[0].Name
	if r.onlyHost != "" {
		placement = "== " + r.onlyHost
	}
	for _, s := range r.services {
		var mounts, set []string
		for _, v := range s.mounts {
			mounts = append(mounts, r.formatMount(v))
		}
		if s.protection != "" {
			set = append(set, s.protection+": none")
		}
		if r.changesNodes {
			set = append(set, labels.Standby+": 1h", labels.PauseLimit+": 1m")
		}
		text += fmt.Sprintf(serviceFormat, s.name, s.image, s.app, s.version, strings.Join(mounts, ", "),
			strings.Join(set, ", "), placement)
		if !r.needsNetwork {
			text += "    network_mode: none\n"
		}
		r.logf("  %s: %s %v %s", s.name, s.image, mounts, s.protection)
	}
	r.files["compose.yaml"] = text
	dir := filepath.Join(r.Dir, ClientDir, r.checkout)
	for name, content := range r.files {
		name = filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(content), 0o644))
	}
	if _, missing := os.Stat(filepath.Join(dir, ".git")); missing != nil && r.files[".gitignore"] != "" {
		err = errors.Join(err, exec.Command("git", "init", "--template=", dir).Run())
	}
	return err
}
