package socklb

// After a change of socklb.c, run `go generate ./dataplane/socklb`. It requires Debian's clang
// (`test/tools/setup/packages bpf`). TestGenerated checks that the generated files match the source.
//
//go:generate ./generate

// These constants are defined and documented in socklb.c.
const (
	entryKindFrontend   = uint8(bpfEntryKindENTRY_KIND_FRONTEND)
	entryKindSlot       = uint8(bpfEntryKindENTRY_KIND_SLOT)
	entryKindBackend    = uint8(bpfEntryKindENTRY_KIND_BACKEND)
	entryKindAffinity   = uint8(bpfEntryKindENTRY_KIND_AFFINITY)
	entryKindMasquerade = uint8(bpfEntryKindENTRY_KIND_MASQUERADE)

	entryFlagDraining   = uint8(bpfEntryFlagENTRY_FLAG_DRAINING)
	entryFlagMasquerade = uint8(bpfEntryFlagENTRY_FLAG_MASQUERADE)

	algorithmFlagHash = uint8(bpfAlgorithmFlagALGORITHM_FLAG_HASH)
)
