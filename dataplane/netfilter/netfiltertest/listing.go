package netfiltertest

import (
	"context"
	"fmt"
	"os/exec"
)

// LoadListing returns an error if nft cannot load its own listing of a network namespace's ruleset. nft rejects a whole
// file for one rule, so a user who has saved the host's ruleset would boot without a firewall. The listing is loaded
// into a new namespace, which lacks Shoal's links like a host that is booting.
func LoadListing(ctx context.Context, namespace string) error {
	const script = `nsenter --net="$1" nft list ruleset | unshare --net nft -f -`
	out, err := exec.CommandContext(ctx, "bash", "-o", "pipefail", "-c", script, "-", namespace).CombinedOutput()
	if err != nil {
		return fmt.Errorf("save and load the ruleset of %s: %w\n%s", namespace, err, out)
	}
	return nil
}
