package access

import (
	"regexp"
	"time"

	"shoal/control/api"
)

var (
	userName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._@-]{0,63}$`)
	// stackName has no underscore, which ends the name of the stack in the names of its volumes.
	stackName   = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9-]{0,60}$`)
	networkName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_-]{0,62}$`)
	tokenDigest = regexp.MustCompile(`^[0-9a-f]{64}$`)
)

// grantsMax bounds the stacks of one user, and the networks.
const grantsMax = 100

// CheckUser returns an api.Invalid error unless a user can be created as specified. It does not read the certificate.
func CheckUser(u *api.UserSpec, now time.Time) error {
	switch {
	case !userName.MatchString(u.Name):
		return api.Errorf(api.Invalid, "%.80q is no name for a user: give up to 64 letters, digits and . _ @ -, "+
			"beginning with a letter or digit", u.Name)
	case u.Name == Root:
		return api.Errorf(api.Invalid, "the log calls clients of the node's socket %s: choose another name", Root)
	case !u.Expires.After(now):
		return api.Errorf(api.Invalid, "user %s would have expired already: give a time in the future", u.Name)
	case (len(u.Certificate) == 0) == (u.TokenDigest == ""):
		return api.Errorf(api.Invalid, "user %s needs either a Certificate or a TokenDigest", u.Name)
	case u.TokenDigest != "" && !tokenDigest.MatchString(u.TokenDigest):
		return api.Errorf(api.Invalid, "TokenDigest must be the token's SHA-256 in 64 small hexadecimal digits")
	case u.Role == api.RoleProxy && u.TokenDigest != "":
		return api.Errorf(api.Invalid, "a proxy needs a certificate to send tokens with: leave --token out")
	}
	switch u.Role {
	case api.RoleDeployer:
		return checkGrants(u)
	case api.RoleAdmin, api.RoleReader, api.RoleProxy:
		if len(u.Stacks)+len(u.Networks) > 0 {
			return api.Errorf(api.Invalid, "--stack and --network do not limit the role %s: leave them out, or choose "+
				"the role deployer", u.Role)
		}
		return nil
	}
	return api.Errorf(api.Invalid, "unknown role %.80q: choose reader, deployer, admin or proxy", u.Role)
}

func checkGrants(u *api.UserSpec) error {
	if len(u.Stacks) == 0 {
		return api.Errorf(api.Invalid, "a deployer needs a stack: name one with --stack")
	}
	if len(u.Stacks) > grantsMax || len(u.Networks) > grantsMax {
		return api.Errorf(api.Invalid, "a user has at most %d stacks and as many networks: make several users",
			grantsMax)
	}
	for _, stack := range u.Stacks {
		if !stackName.MatchString(stack) {
			return api.Errorf(api.Invalid, "stack %.80q cannot be given to a user: choose a name of up to 61 letters, "+
				"digits and hyphens; with an underscore its volumes could be taken for another stack's", stack)
		}
	}
	for _, name := range u.Networks {
		if !networkName.MatchString(name) || api.PredefinedNetwork(name) != nil {
			return api.Errorf(api.Invalid, "network %.80q cannot be given to a user: name an overlay network", name)
		}
	}
	return nil
}
