package api

import "cmp"

// ImageDigestVersion is the ProtocolVersion since which services and tasks have ImageDigests.
const ImageDigestVersion = 5

// ImageDigests pins one version of a service to the image that its tag referred to when the version was created. The
// spec keeps the tag, because clients compare it with what they sent.
//
// The key AnyArchitecture applies to all nodes. Other keys are CPU architectures such as "arm64", for a tag that was
// built separately on the nodes of that architecture. The map is empty if the spec has a digest or an image ID, if the
// tag could not be resolved, or if the version is older than ImageDigestVersion. It is replaced, never modified.
type ImageDigests map[string]string

// AnyArchitecture is the key of the default digest in ImageDigests.
const AnyArchitecture = "*"

// Ref returns the reference by which a node obtains the image of a spec. architecture is the node's, as Go or uname
// names it.
func (d ImageDigests) Ref(image, architecture string) string {
	switch architecture {
	case "x86_64":
		architecture = "amd64"
	case "aarch64":
		architecture = "arm64"
	}
	if digest := cmp.Or(d[architecture], d[AnyArchitecture]); digest != "" {
		return image + "@" + digest
	}
	return image
}

// Refs returns every reference by which nodes may obtain the image of a spec. It includes the unpinned reference, which
// nodes older than ImageDigestVersion use.
func (d ImageDigests) Refs(image string) []string {
	refs := []string{image}
	for _, digest := range d {
		refs = append(refs, image+"@"+digest)
	}
	return refs
}
