// Package trust implements Docker Content Trust, which docker/cli no longer has. It resolves tags to the digests that
// a Notary server lists as signed, and signs pushed tags. It uses Docker's environment variables and directories.
//
// The package never falls back to an unsigned tag. It does not manage keys or delegations, which the notary CLI does.
package trust

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	"github.com/opencontainers/go-digest"
	notary "github.com/theupdateframework/notary/client"
	"github.com/theupdateframework/notary/passphrase"
	"github.com/theupdateframework/notary/storage"
	"github.com/theupdateframework/notary/trustpinning"
	"github.com/theupdateframework/notary/tuf/data"
	"github.com/theupdateframework/notary/tuf/signed"
)

// releasesRole is the only delegation whose signatures count. It takes precedence over the repository's own role.
const releasesRole data.RoleName = "targets/releases"

// openRepository returns the trust data of an image's repository. actions is "pull" or "push,pull".
func openRepository(ctx context.Context, docker command.Cli, image reference.Named, actions string,
) (notary.Repository, error) {
	server, err := connect(ctx, docker, image, actions)
	if err != nil {
		return nil, err
	}
	prompt := passphrase.PromptRetrieverWithInOut(docker.In(), docker.Out(),
		map[string]string{"targets": "repository", "snapshot": "repository"})
	retrieve := func(key, role string, create bool, attempts int) (string, bool, error) {
		variable := "DOCKER_CONTENT_TRUST_REPOSITORY_PASSPHRASE"
		if role == data.CanonicalRootRole.String() {
			variable = "DOCKER_CONTENT_TRUST_ROOT_PASSPHRASE"
		}
		if value := os.Getenv(variable); value != "" {
			return value, attempts > 1, nil
		}
		return prompt(key, role, create, attempts)
	}
	return notary.NewFileCachedRepository(filepath.Join(config.Dir(), "trust"), data.GUN(image.Name()), server.url,
		server, retrieve, trustpinning.TrustPinConfig{})
}

// signedTags returns the digests of all signed tags of an image's repository.
func signedTags(ctx context.Context, docker command.Cli, image reference.Named) (map[string]digest.Digest, error) {
	repository, err := openRepository(ctx, docker, image, "pull")
	if err != nil {
		return nil, err
	}
	targets, err := repository.ListTargets(releasesRole, data.CanonicalTargetsRole)
	if err != nil {
		return nil, err
	}
	tags := map[string]digest.Digest{}
	for _, target := range targets { // the list includes the targets of other delegations
		hash := digest.NewDigestFromBytes(digest.SHA256, target.Hashes["sha256"])
		if hash.Validate() == nil && (target.Role == releasesRole || target.Role == data.CanonicalTargetsRole) {
			tags[target.Name] = hash
		}
	}
	return tags, nil
}

// sign publishes the signature of a pushed manifest.
func sign(ctx context.Context, docker command.Cli, image reference.NamedTagged, pushed digest.Digest, size int64,
) error {
	if pushed.Validate() != nil {
		return errors.New("the daemon did not report the digest of the pushed image")
	}
	hash, err := hex.DecodeString(pushed.Encoded())
	if err != nil {
		return err
	}
	repository, err := openRepository(ctx, docker, image, "push,pull")
	if err != nil {
		return err
	}
	delegations, err := repository.GetDelegationRoles()
	if errors.As(err, new(notary.ErrRepositoryNotExist)) || errors.As(err, new(notary.ErrRepoNotInitialized)) {
		if err = initialize(repository); err == nil {
			fmt.Fprintf(docker.Out(), "Finished initializing %q\n", image.Name())
		}
	}
	if err != nil {
		return err
	}
	roles := signingRoles(delegations, repository.GetCryptoService().ListAllKeys(), image.Tag())
	if len(roles) == 0 {
		return errors.New("no valid signing keys for delegation roles: import a signer's key with notary key import")
	}
	target := notary.Target{Name: image.Tag(), Hashes: data.Hashes{pushed.Algorithm().String(): hash}, Length: size}
	return publish(repository, &target, roles)
}

// publish signs a target. The library keeps a change on disk until it is published, so publish removes its changes
// after a failure. The next push of another tag would otherwise sign this target too.
func publish(repository notary.Repository, target *notary.Target, roles []data.RoleName) error {
	changes, err := repository.GetChangelist()
	if err != nil {
		return err
	}
	staged := len(changes.List()) // by the notary CLI
	if err = repository.AddTarget(target, roles...); err == nil {
		err = repository.Publish()
	}
	var own []int
	for i := staged; i < len(changes.List()); i++ {
		own = append(own, i)
	}
	return errors.Join(err, changes.Remove(own))
}

// withAdvice adds the fix to an error of the Notary library. otherwise is the advice for an unknown cause.
func withAdvice(err error, otherwise string) error {
	advice := otherwise
	network, unreachable := errors.AsType[storage.NetworkError](err)
	switch {
	case errors.As(err, new(signed.ErrNoKeys)):
		advice = "check the passphrase, and that " + filepath.Join(config.Dir(), "trust", "private") + " has the key"
	case errors.As(network.Wrapped, new(*tls.CertificateVerificationError)):
		advice = "save the server's CA certificate as " + filepath.Join(config.Dir(), "tls", "HOST:PORT", "ca.crt")
	case unreachable:
		advice = "check that DOCKER_CONTENT_TRUST_SERVER selects a running Notary server"
	}
	return fmt.Errorf("%w: %s", err, advice)
}

// initialize creates the keys of a new repository. All repositories share a root key, and the server keeps the
// snapshot key, so that delegated signers can publish.
func initialize(repository notary.Repository) error {
	keys := repository.GetCryptoService()
	roots := keys.ListKeys(data.CanonicalRootRole)
	if len(roots) == 0 {
		root, err := keys.Create(data.CanonicalRootRole, "", data.ECDSAKey)
		if err != nil {
			return err
		}
		roots = []string{root.ID()}
	}
	return repository.Initialize([]string{slices.Min(roots)}, data.CanonicalSnapshotRole)
}

// signingRoles returns each top-level delegation that may sign the tag with one of the user's keys. Only a repository
// without delegations is signed with its own role.
func signingRoles(delegations []data.Role, keys map[string]data.RoleName, tag string) (roles []data.RoleName) {
	if len(delegations) == 0 {
		return []data.RoleName{data.CanonicalTargetsRole}
	}
	for _, role := range delegations {
		hasKey := slices.ContainsFunc(role.KeyIDs, func(id string) bool { _, found := keys[id]; return found })
		if hasKey && role.Name.Parent() == data.CanonicalTargetsRole && role.CheckPaths(tag) {
			roles = append(roles, role.Name)
		}
	}
	return roles
}
