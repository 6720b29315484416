package containers

import (
	"maps"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/internal/input"
)

// composeProject is the label that Docker Compose sets on each of its containers.
const composeProject = "com.docker.compose.project"

// standaloneOptions contains the options that replace a service label on a standalone container.
var standaloneOptions = map[string]struct{ run, compose string }{
	labels.Devices: {"--device or --gpus", "the key devices"},
	labels.Publish: {"-p ADDRESS:PORT:PORT", "an address in the key ports"},
}

// checkLabels rejects Shoal's labels, because they apply only to services. Compose does not send deploy.labels to the
// daemon, so this error is the only chance to tell its user that moving the label there is not enough.
func checkLabels(set map[string]string) error {
	_, fromCompose := set[composeProject]
	for _, label := range slices.Sorted(maps.Keys(set)) {
		if !labels.IsShoal(label) {
			continue
		}
		problem := "label " + label + " has no effect on a standalone container"
		if names := labels.Names(labels.Service); !slices.Contains(names, labels.Base(label)) {
			return api.Errorf(api.Invalid, "%s, and is not a service label%s: remove or correct it", problem,
				input.Suggest(label, names))
		}
		option := standaloneOptions[labels.Base(label)].run
		fix := "set it on a service: run `netctl swarm init` unless this host is in a cluster, and then " +
			"`netctl service create --label`, or `netctl stack deploy` with the label under deploy.labels"
		if fromCompose {
			option = standaloneOptions[labels.Base(label)].compose
			fix = "deploy the file as a stack: move the label to deploy.labels, run `netctl swarm init` unless this " +
				"host is in a cluster, and run `netctl stack deploy -c FILE NAME` instead of `docker compose up`, " +
				"which ignores deploy.labels"
		}
		if option != "" {
			return api.Errorf(api.Invalid, "%s: replace it with %s, or %s", problem, option, fix)
		}
		return api.Errorf(api.Invalid, "%s: remove it, or %s", problem, fix)
	}
	return validate.ForeignLabels("standalone container", set) // finds misspelled policy labels
}
