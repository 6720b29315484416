package adopt

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/volume"
)

// Choice says what is to move.
type Choice struct {
	// Names has names or ids of containers.
	Names []string
	// All adds the containers that are not privileged, and the networks, volumes and images that no container has.
	// On the way back it adds only the containers that came from dockerd.
	All bool
}

// Plan is what a move does.
type Plan struct {
	from, to *Host
	// containers are in the order in which they start. Those that stay are among them.
	containers []*move
	networks   map[string]*networkMove
	volumes    map[string]volume.CreateOptions
	// images has the ids of the images to copy that no container needs, by name.
	images map[string]string
	// unheld names the volumes that no container has, and that need one against pruning.
	unheld []string
	// rest says what becomes of all that no container has.
	rest report
}

// move is the plan for one container.
type move struct {
	report
	old    container.InspectResponse
	name   string
	config container.Config
	host   container.HostConfig
	// endpoints begins with the network of the network mode.
	endpoints []endpoint
	volumes   []volume.CreateOptions
	networks  []*networkMove
}

type endpoint struct {
	network  string
	settings network.EndpointSettings
}

// The first words of a report's lines.
const (
	same      = "same"
	better    = "better"
	differs   = "differs"
	privilege = "privilege"
	refused   = "stays"
)

// report has the lines that a user reads about one thing. None has a value of the environment, of a label or of a
// driver's options, for those may be secrets.
type report []line

type line struct{ kind, text string }

func (r *report) say(kind, format string, args ...any) {
	*r = append(*r, line{kind, fmt.Sprintf(format, args...)})
}

func (r report) stays() bool {
	return slices.ContainsFunc(r, func(l line) bool { return l.kind == refused })
}

// write writes the lines of the kinds, kind by kind.
func (r report) write(b *strings.Builder, kinds ...string) {
	for _, kind := range kinds {
		for _, l := range r {
			if l.kind == kind {
				fmt.Fprintf(b, "  %-10s %s\n", l.kind, printable(l.text))
			}
		}
	}
}

// leftBehind matches the names of the stopped containers that a move leaves.
var leftBehind = regexp.MustCompile(`\.(moved|failed)-[0-9a-f]{12}$`)

func short(id string) string {
	id = strings.TrimPrefix(id, "sha256:")
	return id[:min(len(id), 12)]
}

func movedName(c container.InspectResponse) string { return nameOf(c) + ".moved-" + short(c.ID) }

// planner decides for one set of containers that move together.
type planner struct {
	from, to *Host
	// named and moving are sets of names.
	named, moving map[string]bool
}

// Decide plans a move. It returns an error if a name is no container's. Containers that cannot move are in the plan,
// with the reasons.
func Decide(from, to *Host, choice Choice) (*Plan, error) {
	if from.Remapped || to.Remapped {
		return nil, fmt.Errorf("dockerd runs rootless or with userns-remap, so its files have other owners than " +
			"Shoal's containers expect: create the containers anew, and bring their data with docker cp")
	}
	p := &planner{from: from, to: to, named: map[string]bool{}, moving: map[string]bool{}}
	for _, ref := range choice.Names {
		c, ok := from.container(ref)
		if !ok {
			return nil, fmt.Errorf("%s has no container %q: docker -H unix://%s ps -a lists them", from.Name, ref,
				from.Socket)
		}
		p.named[nameOf(c)] = true
	}
	var chosen []container.InspectResponse
	for _, c := range from.Containers {
		if p.named[nameOf(c)] || choice.All && p.amongAll(c) {
			chosen, p.moving[nameOf(c)] = append(chosen, c), true
		}
	}
	plan := &Plan{from: from, to: to, containers: p.settle(p.inStartOrder(chosen)),
		networks: map[string]*networkMove{}, volumes: map[string]volume.CreateOptions{}, images: map[string]string{}}
	for _, m := range plan.moves() {
		for _, v := range m.volumes {
			plan.volumes[v.Name] = v
		}
		for _, n := range m.networks {
			plan.networks[n.old.Name] = n
		}
	}
	if choice.All && to.IsShoal() {
		p.unusedNetworks(plan)
		p.unusedVolumes(plan)
		p.unusedImages(plan)
	}
	return plan, nil
}

func (p *planner) amongAll(c container.InspectResponse) bool {
	if leftBehind.MatchString(c.Name) {
		return false
	}
	return p.to.IsShoal() || slices.ContainsFunc(p.to.Containers, func(o container.InspectResponse) bool {
		return leftBehind.MatchString(o.Name) && leftBehind.ReplaceAllString(o.Name, "") == c.Name
	})
}

// settle plans each container. One that stays may keep others from moving, so it repeats until no more stay.
func (p *planner) settle(chosen []container.InspectResponse) []*move {
	moves := make([]*move, len(chosen))
	for again := true; again; {
		again = false
		for i, c := range chosen {
			if !p.moving[nameOf(c)] {
				continue
			}
			if moves[i] = p.container(c); moves[i].stays() {
				delete(p.moving, nameOf(c))
				again = true
			}
		}
	}
	return moves
}

// inStartOrder sorts containers as they were started, and each after those that it needs.
func (p *planner) inStartOrder(all []container.InspectResponse) (out []container.InspectResponse) {
	started := func(c container.InspectResponse) time.Time {
		at, _ := time.Parse(time.RFC3339Nano, c.State.StartedAt) // one that never ran comes first
		return at
	}
	slices.SortFunc(all, func(x, y container.InspectResponse) int {
		return cmp.Or(started(x).Compare(started(y)), strings.Compare(x.Name, y.Name))
	})
	waiting := maps.Clone(p.moving)
	var add func(container.InspectResponse)
	add = func(c container.InspectResponse) {
		if !waiting[nameOf(c)] {
			return
		}
		delete(waiting, nameOf(c))
		for _, ref := range needs(c) {
			if other, ok := p.from.container(ref); ok {
				add(other)
			}
		}
		out = append(out, c)
	}
	for _, c := range all {
		add(c)
	}
	return out
}

// tagOf returns the name of an image as docker images shows it, "" if ref has a digest or is no name.
func tagOf(ref string) string {
	named, err := reference.ParseNormalizedNamed(ref)
	if _, digested := named.(reference.Digested); err != nil || digested {
		return ""
	}
	return reference.FamiliarString(reference.TagNameOnly(named))
}

// ownImages is the repository of images that cannot have their name. Nobody can publish one of that name.
const ownImages = "localhost/adopted:"

// bothHave reports whether a tag names the same image on both daemons. The IDs can differ: with the containerd image
// store, dockerd uses the digest of the manifest or index, and not the digest of the configuration.
func (p *planner) bothHave(tag string) bool {
	from, to := p.from.Tags[tag], p.to.Tags[tag]
	return from == to || sameImage(p.from.Images[from], p.to.Images[to])
}

func (p *planner) image(m *move) {
	id, tag := m.old.Image, tagOf(m.config.Image)
	hasEntrypoint, there := p.from.Entrypoints[id]
	if hasEntrypoint && len(m.config.Entrypoint) == 0 {
		m.config.Entrypoint = []string{""} // or it would get that of the image
	}
	switch {
	case !there:
		m.say(refused, "its image %s is gone: create the container anew", m.config.Image)
	case p.from.Tags[tag] == id && (p.to.Tags[tag] == "" || p.bothHave(tag)):
		m.say(same, "image %s", m.config.Image)
	default:
		m.say(differs, "its image is named %s: %s is no tag of it, or %s has another image of that name",
			ownImages+short(id), m.config.Image, p.to.Name)
		m.config.Image = ownImages + short(id)
	}
}

func (p *planner) unusedImages(plan *Plan) {
	for _, tag := range slices.Sorted(maps.Keys(p.from.Tags)) {
		used := slices.ContainsFunc(plan.moves(), func(m *move) bool { return tagOf(m.config.Image) == tag })
		switch id := p.from.Tags[tag]; {
		case used || p.bothHave(tag) || tag == holderImage:
		case p.to.Tags[tag] != "":
			plan.rest.say(refused, "image %s: %s has another image of that name: give one of them another tag", tag,
				p.to.Name)
		default:
			plan.images[tag] = id
			plan.rest.say(same, "image %s", tag)
		}
	}
}

func (p *Plan) moves() []*move {
	return slices.DeleteFunc(slices.Clone(p.containers), func(m *move) bool { return m.stays() })
}

// Staying returns the names of the chosen containers that cannot move.
func (p *Plan) Staying() (names []string) {
	for _, m := range p.containers {
		if m.stays() {
			names = append(names, m.name)
		}
	}
	return names
}

// Print writes the plan for people.
func (p *Plan) Print(w io.Writer) error {
	var b strings.Builder
	for _, m := range p.containers {
		if m.stays() {
			fmt.Fprintf(&b, "%s stays with %s\n", printable(m.name), p.from.Name)
			m.write(&b, refused, privilege)
			continue
		}
		fmt.Fprintf(&b, "%s moves to %s\n", printable(m.name), p.to.Name)
		m.write(&b, same, differs, privilege)
	}
	if len(p.containers) == 0 {
		fmt.Fprintf(&b, "%s has no container to move\n", p.from.Name)
	}
	if len(p.rest) > 0 {
		b.WriteString("without a container that moves\n")
		p.rest.write(&b, same, differs, refused)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// printable escapes what a terminal would obey, so that a path cannot hide a line or add one.
func printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if strconv.IsGraphic(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}
