package adopt

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/api/types/mount"
	"github.com/docker/docker/api/types/volume"
)

const (
	localDriver = "local"
	// anonymousLabel lets a daemon remove a volume with its container.
	anonymousLabel = "com.docker.volume.anonymous"
)

// mounts names every volume of the container, also anonymous ones and those of --volumes-from: the other daemon would
// make empty ones.
func (p *planner) mounts(m *move) {
	h := &m.host
	h.Binds = slices.DeleteFunc(slices.Clone(h.Binds), func(b string) bool { return !strings.Contains(b, ":") })
	h.Mounts, h.VolumesFrom, h.VolumeDriver = slices.Clone(h.Mounts), nil, ""
	for _, has := range m.old.Mounts {
		at := func(x mount.Mount) bool { return path.Clean(x.Target) == path.Clean(has.Destination) }
		if i := slices.IndexFunc(h.Mounts, at); i >= 0 && h.Mounts[i].Source == "" {
			h.Mounts[i].Source = has.Name
		}
		if has.Type == mount.TypeTmpfs || slices.ContainsFunc(mountsOf(h), at) {
			continue
		}
		made := mount.Mount{Type: has.Type, Source: has.Name, Target: has.Destination, ReadOnly: !has.RW}
		if has.Type == mount.TypeBind {
			made.Source, made.BindOptions = has.Source, &mount.BindOptions{Propagation: has.Propagation}
		}
		h.Mounts = append(h.Mounts, made)
	}
	for _, x := range mountsOf(h) {
		switch x.Type {
		case mount.TypeTmpfs:
		case mount.TypeBind:
			p.bind(m, x.Source, x)
		case mount.TypeVolume:
			p.volumeOf(m, x)
		default:
			m.say(refused, "%s is a mount of type %s, which cannot move: create it anew without", x.Target, x.Type)
		}
	}
}

// mountsOf returns what Mounts and Binds say.
func mountsOf(h *container.HostConfig) []mount.Mount {
	all := slices.Clone(h.Mounts)
	for _, bind := range h.Binds {
		parts := append(strings.Split(bind, ":"), "", "")
		x := mount.Mount{Type: mount.TypeVolume, Source: parts[0], Target: parts[1],
			ReadOnly: slices.Contains(strings.Split(parts[2], ","), "ro")}
		if path.IsAbs(x.Source) {
			x.Type = mount.TypeBind
		}
		all = append(all, x)
	}
	return all
}

// bind names a path of the host that a container has, and says whether a daemon's socket comes with it.
func (p *planner) bind(m *move, source string, x mount.Mount) {
	source = path.Clean(source)
	usual := []string{"/var/run/docker.sock", "/run/docker.sock"}
	how := "to write"
	if x.ReadOnly {
		how = "read-only"
	}
	switch {
	case slices.Contains(usual, source) && x.Type == mount.TypeBind && p.to.IsShoal():
		m.say(privilege, "mounts %s, and so commands the host: it gets dockerd's socket while that is there, and "+
			"Shoal's at a start without", source)
	case path.Base(source) == "docker.sock" || slices.ContainsFunc(append(usual, p.from.Socket, p.to.Socket),
		func(socket string) bool { return within(socket, source) }):
		m.say(privilege, "mounts %s, and so commands the host: a daemon's socket, such as docker.sock, is there",
			source)
	default:
		m.say(privilege, "mounts %s of the host at %s, %s", source, x.Target, how)
	}
}

// within reports whether a clean path is dir, or below it.
func within(file, dir string) bool {
	return file == dir || strings.HasPrefix(file, strings.TrimSuffix(dir, "/")+"/")
}

func (p *planner) volumeOf(m *move, x mount.Mount) {
	if x.Source == "" {
		return // the container has never run, and has no such volume yet
	}
	v := p.from.volume(x.Source)
	if v == nil {
		m.say(refused, "%s does not list its volume %s: see that the volume's driver runs", p.from.Name, x.Source)
		return
	}
	if create := p.volume(&m.report, v); create != nil {
		m.volumes = append(m.volumes, *create)
	}
	if there := p.to.volume(v.Name); isBind(v) && (there == nil || isBind(there)) {
		p.bind(m, directoryOf(v), x)
	}
}

func isBind(v *volume.Volume) bool {
	options := strings.Split(v.Options["o"], ",")
	return v.Driver == localDriver && (slices.Contains(options, "bind") || slices.Contains(options, "rbind"))
}

// directoryOf returns the directory of the host that has a volume's data, "" if they are elsewhere.
func directoryOf(v *volume.Volume) string {
	switch {
	case isBind(v):
		return path.Clean(v.Options["device"])
	case v.Driver == localDriver && v.Options["device"] == "": // it may have a size
		return v.Mountpoint
	}
	return ""
}

func sameData(x, y *volume.Volume) bool {
	if directoryOf(x) != "" || directoryOf(y) != "" {
		return directoryOf(x) == directoryOf(y)
	}
	return x.Driver == y.Driver && maps.Equal(x.Options, y.Options)
}

// volume returns how the other daemon gets a volume, nil if it has it or cannot get it.
func (p *planner) volume(r *report, v *volume.Volume) *volume.CreateOptions {
	there, dir := p.to.volume(v.Name), directoryOf(v)
	switch {
	case there != nil && !sameData(v, there):
		r.say(refused, "volume %s: %s has one of that name with other data: remove that one, if nobody needs it",
			v.Name, p.to.Name)
	case there == nil && v.Driver != localDriver:
		r.say(refused, "volume %s: %s does not see it: install its driver %s there, and create the volume with the "+
			"same options", v.Name, p.to.Name, v.Driver)
	case dir != "":
		r.say(same, "volume %s, in place at %s", v.Name, dir)
	case v.Options["type"] == "tmpfs":
		r.say(differs, "volume %s is in memory, and begins empty", v.Name)
	default:
		r.say(same, "volume %s, with its driver and options", v.Name)
	}
	if there != nil || v.Driver != localDriver {
		return nil
	}
	create := &volume.CreateOptions{Name: v.Name, Driver: localDriver, DriverOpts: v.Options,
		Labels: maps.Clone(v.Labels)}
	delete(create.Labels, anonymousLabel)
	if dir != "" && !isBind(v) {
		create.DriverOpts = map[string]string{"type": "none", "o": "bind", "device": dir}
		if strings.HasPrefix(v.Labels["com.docker.compose.version"], "1.") {
			r.say(differs, "volume %s gets options, which docker-compose 1 refuses: give it external: true and its "+
				"name in the file, or use docker compose", v.Name)
		}
	}
	return create
}

func (p *planner) unusedVolumes(plan *Plan) {
	used, held := map[string]bool{}, map[string]bool{}
	for _, c := range p.from.Containers {
		for _, x := range c.Mounts {
			used[x.Name], held[x.Name] = used[x.Name] || c.Config.Image != holderImage, true
		}
	}
	for _, v := range p.from.Volumes {
		if used[v.Name] {
			continue
		}
		if create := p.volume(&plan.rest, v); create != nil {
			plan.volumes[v.Name] = *create
			if directoryOf(v) == v.Mountpoint && !held[v.Name] {
				plan.unheld = append(plan.unheld, v.Name)
			}
		}
	}
}
