// Package mountplan decides how the relative bind sources of a Compose project are deployed. Plan is a pure function,
// and Checkout collects its input from the client's file system. The package never contacts the cluster.
package mountplan

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"shoal/control/api"
)

// Key is the Compose extension that overrides a decision.
const Key = "x-shoal-mount"

// Kind is how a source is deployed.
type Kind string

// The values of Key.
const (
	// Host is a bind mount of a path on the nodes.
	Host Kind = "host"
	// Data is a volume that starts empty.
	Data Kind = "data"
	// Files is an upload from the client.
	Files Kind = "files"
)

// Content is what the client has at a path.
type Content int

// The kinds of content.
const (
	Missing Content = iota
	// Empty is a directory that contains at most directories and files such as .gitkeep.
	Empty
	// Unreadable is a directory that the user cannot read.
	Unreadable
	// Ignored is a directory whose files git ignores.
	Ignored
	Directory
	File
)

// Source is a path that one or more services mount.
type Source struct {
	// Path has slashes, and is relative to the project, so it is the same in every checkout.
	Path string
	// Local is the absolute path on the client.
	Local    string
	Content  Content
	Override Kind
	// Writable is set if any mount of the source is writable, and OnNode if a node has the path Local.
	Writable, OnNode bool
}

// IsOn reports whether a node provides the source, given the node's state of the source and of the project's directory.
// An empty directory does not replace the client's files, because a deployment in the other mode may have created it.
func (s Source) IsOn(source, project api.PathState) bool {
	if source.Exists {
		return !source.Empty || s.Content <= Ignored && !NamedLikeFile(s.Path)
	}
	return source.Shared && project.Exists && s.Content == Missing && !NamedLikeFile(s.Path)
}

// Decision is stored with the services, so its JSON form must stay compatible.
type Decision struct {
	Kind Kind
	// Source is the path on the nodes for Host. Otherwise it is the Path at the root of the volume, or empty for files
	// that need no volume.
	Source string `json:",omitempty"`
	// Uploaded is set if the root of the volume is an upload. Such a volume has another name than a data volume, so
	// that the decision is still known after the stack was removed.
	Uploaded bool `json:",omitempty"`
	// Empty is set for a read-only directory that has never contained files. It may be missing in a checkout, and can
	// still become data.
	Empty bool `json:",omitempty"`
}

// ValidFor reports whether Plan could have returned the decision for a Path.
func (d Decision) ValidFor(source string) bool {
	_, inside := Inside(d.Source, source)
	return d.Kind == Host || d == Decision{Kind: Files, Empty: d.Empty} ||
		(d.Kind == Data || d.Kind == Files) && !d.Empty && d.Source != "" && inside
}

// Cluster is the state that the decisions depend on.
type Cluster struct {
	Stack string
	// Previous contains the decisions of the running services, by Path.
	Previous map[string]Decision
	// Volumes lists the volumes of all nodes. They outlast the services and their decisions.
	Volumes []string
	// Unreachable describes the nodes that have not reported their paths.
	Unreachable []string
}

// Plan returns the decisions by Path, and the reasons why some of them cannot be deployed.
func Plan(sources []Source, c Cluster) (decisions map[string]Decision, problems map[string]error) {
	problems = map[string]error{}
	p := planner{c, slices.Clone(sources), map[string]Decision{}}
	// A directory is decided before the paths inside it.
	slices.SortStableFunc(p.sources, func(a, b Source) int { return cmp.Compare(len(a.Local), len(b.Local)) })
	for _, s := range p.sources {
		d, problem := p.decide(s)
		if d.Kind == Files && s.Content == Missing && !d.Empty {
			problem = "is deployed by upload, but does not exist on this machine: restore it, or set " + Key + ": data"
		}
		if d.Kind == Host && !path.IsAbs(d.Source) {
			problem = "is not a Linux path on this machine: specify the absolute path on the nodes"
		}
		if problem != "" {
			problems[s.Path] = fmt.Errorf("%s %s", Display(s.Path), problem)
		}
		p.decisions[s.Path] = d
	}
	return p.decisions, problems
}

type planner struct {
	Cluster
	sources   []Source
	decisions map[string]Decision
}

func (p planner) decide(s Source) (d Decision, problem string) {
	previous, outer := p.Stored(s.Path), p.enclosing(s.Path)
	inWrittenUpload := outer.Uploaded && Written(p.sources, outer.Source)
	kind := s.Override
	if !previous.Empty {
		kind = cmp.Or(kind, previous.Kind)
	}
	switch {
	case kind != "":
	case outer.Kind == Data && s.Content <= Ignored:
		kind = Data
	case outer.Kind == Host, s.OnNode:
		kind = Host
	case len(p.Unreachable) > 0 && !previous.Empty:
		return d, fmt.Sprintf("could not be checked on %s: restore or remove the node, or set %s to data, files or "+
			"host", strings.Join(p.Unreachable, ", "), Key)
	case s.Content == Missing && NamedLikeFile(s.Path) && !previous.Empty:
		return d, "does not exist: create the file, or create an empty directory if it is meant for data"
	case s.Content <= Ignored && Written(p.sources, s.Path), s.Content <= Empty && inWrittenUpload:
		kind = Data
	case s.Content <= Empty:
		return Decision{Kind: Files, Empty: true}, ""
	default:
		kind = Files
	}
	switch {
	case kind == Files && !s.Writable && (s.Content == File || !inWrittenUpload):
		return Decision{Kind: Files}, ""
	case previous.holds(kind):
		d = previous
	case outer.holds(kind):
		d = outer
	case kind == Host:
		d.Source = s.Local
	default:
		d = Decision{Source: s.Path, Uploaded: kind == Files}
	}
	d.Kind = kind
	return d, ""
}

// holds reports whether a source of a kind can use the decision's storage.
func (d Decision) holds(kind Kind) bool {
	return d.Source != "" && (d.Kind == kind || d.Uploaded && kind != Host)
}

// Stored returns the decision that the running services or the remaining volumes show for a path.
func (c Cluster) Stored(source string) Decision {
	if d, has := c.Previous[source]; has {
		return d
	}
	for _, d := range []Decision{{Kind: Data, Source: source}, {Kind: Files, Source: source, Uploaded: true}} {
		if name, _ := d.Volume(c.Stack, source); slices.Contains(c.Volumes, name) {
			return d
		}
	}
	return Decision{}
}

// enclosing returns the decision that a path inherits from the nearest parent that is stored on the nodes.
func (p planner) enclosing(inner string) Decision {
	for dir := inner; dir != path.Dir(dir) && dir != "~" && path.Base(dir) != ".."; {
		dir = path.Dir(dir)
		d := cmp.Or(p.decisions[dir], p.Stored(dir))
		if rest, _ := Inside(dir, inner); d.Kind == Host {
			d.Source = path.Join(d.Source, rest)
		}
		if d.Source != "" {
			return d
		}
	}
	return Decision{}
}

// Written reports whether a service can write to a directory or to a part of it.
func Written(sources []Source, dir string) bool {
	return slices.ContainsFunc(sources, func(s Source) bool {
		_, inside := Inside(dir, s.Path)
		return inside && s.Writable
	})
}

// Inside reports whether a clean path is dir or is below it, and returns the remainder.
func Inside(dir, inner string) (rest string, inside bool) {
	if dir == inner {
		return "", true
	}
	rest, inside = strings.CutPrefix(inner, strings.TrimSuffix(dir, "/")+"/")
	first, _, _ := strings.Cut(rest, "/")
	return rest, first != ".." && (inside || dir == "." && first != "" && first != "~")
}

// Display returns a Path as a Compose file spells it.
func Display(p string) string {
	if rest, inside := Inside(".", p); inside && rest != "" {
		return "./" + p
	}
	return p
}

var (
	// fileName lists extensions, because directories such as conf.d and example.com also contain a dot.
	fileName = regexp.MustCompile(`(?i:.\.(conf|config|cfg|cnf|ini|json|ya?ml|toml|xml|hcl|properties|sql|sh|js|py|` +
		`rb|php|html|css|txt|log|pem|crt|key|pub|db|sqlite3?|sock|template|png|svg|ico)|\.env|htpasswd|\.htaccess)$|` +
		`^[A-Z][a-z]+file$`)
	plainPath = regexp.MustCompile(`^[\w-][\w/-]{0,63}$`)
	notPlain  = regexp.MustCompile(`[^\w-]+`)
)

// NamedLikeFile reports whether a path that does not exist was probably meant to be a file.
func NamedLikeFile(p string) bool { return fileName.MatchString(path.Base(p)) }

// Volume returns where a Path is stored, or "" if the decision needs no volume. The name must never change, because a
// deployment finds existing data by it.
func (d Decision) Volume(stack, source string) (name, subpath string) {
	if d.Kind == Host || d.Source == "" {
		return "", ""
	}
	name = strings.ReplaceAll(d.Source, "/", ".")
	if !plainPath.MatchString(d.Source) {
		readable := cmp.Or(strings.Trim(notPlain.ReplaceAllString(d.Source, "-"), "-"), "root")
		name = fmt.Sprintf("%.48s-%.4x", readable, sha256.Sum256([]byte(d.Source)))
	}
	subpath, _ = Inside(d.Source, source)
	if d.Uploaded {
		return stack + api.FilesVolumeInfix + name, subpath
	}
	return stack + api.DataVolumeInfix + name, subpath
}
