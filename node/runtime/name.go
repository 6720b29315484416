package runtime

import (
	"cmp"
	"strings"

	"github.com/distribution/reference"
)

// NormalizeRef expands an image reference to its full form: registry, repository, and the tag latest if it has
// neither tag nor digest. If it has both, only the digest is kept, because that alone identifies the image.
func NormalizeRef(ref string) (string, error) {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return "", Invalid("invalid reference format: %q: %v", ref, err)
	}
	return named.String(), nil
}

// FamiliarRef returns the short form of a reference, without docker.io and library.
func FamiliarRef(ref string) string {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return ref
	}
	return reference.FamiliarString(reference.TagNameOnly(named))
}

// NormalizeTag is NormalizeRef for a name that an image is to get. It refuses digests, which nobody can choose.
func NormalizeTag(ref string) (string, error) {
	name, err := NormalizeRef(ref)
	if err == nil && Pinned(ref) {
		return "", Invalid("refusing to create a tag with a digest reference")
	}
	return name, err
}

// NameFor returns the image's name for a container that was asked to run ref. As in Docker, that of a pinned image
// keeps its tag, so that people see both. An image without a name has its id.
func (i Image) NameFor(ref string) string {
	if Pinned(ref) {
		return ref
	}
	return cmp.Or(i.Name, i.ID)
}

// HasTag reports whether people gave the image this name. Its other names have its digest.
func (i Image) HasTag() bool { return i.Name != "" && !strings.Contains(i.Name, "@") }

// Pinned reports whether a reference names an image by its content.
func Pinned(ref string) bool {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return false
	}
	_, pinned := named.(reference.Digested)
	return pinned
}

// shortID is the number of hex digits by which clients show an image's id.
const shortID = 12

// ImageID reports whether a reference can be the id of an image, which may be shortened: sha256:… or at least 12 hex
// digits. It returns the hex digits. NormalizeRef takes sha256:… for a name with a tag, and that form counts too.
func ImageID(ref string) (hex string, ok bool) {
	hex, prefixed := strings.CutPrefix(ref, "sha256:")
	if !prefixed {
		hex, prefixed = strings.CutPrefix(ref, "docker.io/library/sha256:")
	}
	if strings.Trim(hex, "0123456789abcdef") != "" || len(hex) > 64 {
		return "", false
	}
	return hex, prefixed && hex != "" || len(hex) >= shortID
}

// HasID reports whether ref is the image's id or its beginning, and not a name. The whole digest of the manifest counts
// too: BuildKit prints that as the id of what it has built.
func (i Image) HasID(ref string) bool {
	hex, ok := ImageID(ref)
	return ok && (strings.HasPrefix(i.ID, "sha256:"+hex) || i.Digest == "sha256:"+hex)
}

// Nameless reports whether a reference has an image's id in the place of a name. Clients take the id of a service's
// image for a name, and add a tag and a digest: sha256:ID@sha256:…, or SHORTID:latest@sha256:….
func Nameless(ref string) bool {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return false
	}
	name := reference.FamiliarName(named)
	_, isID := ImageID(name)
	return isID && Pinned(ref) || name == "sha256"
}
