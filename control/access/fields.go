package access

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// allowedFields lists the fields that a deployer may set, by the name of their type. The files of this package say what
// else holds for the values of some. TestEveryFieldIsClassed fails for a field that is neither here nor in
// refusedFields.
var allowedFields = map[string][]string{
	"swarm.Annotations": {"Name", "Labels"},
	"swarm.Driver":      {"Name", "Options"},

	"swarm.ServiceSpec": {
		"Annotations", "TaskTemplate", "Mode", "UpdateConfig", "RollbackConfig", "EndpointSpec",
	},
	"swarm.ServiceMode":       {"Replicated", "Global", "ReplicatedJob", "GlobalJob"},
	"swarm.ReplicatedService": {"Replicas"},
	"swarm.ReplicatedJob":     {"MaxConcurrent", "TotalCompletions"},
	"swarm.UpdateConfig":      {"Parallelism", "Delay", "FailureAction", "Monitor", "MaxFailureRatio", "Order"},
	"swarm.EndpointSpec":      {"Mode", "Ports"},
	"swarm.PortConfig":        {"Name", "Protocol", "TargetPort", "PublishedPort", "PublishMode"},
	"swarm.TaskSpec": {
		"ContainerSpec", "Resources", "RestartPolicy", "Placement", "Networks", "LogDriver", "ForceUpdate", "Runtime",
	},
	"swarm.ResourceRequirements":    {"Limits", "Reservations", "SwapBytes", "MemorySwappiness"},
	"swarm.Limit":                   {"NanoCPUs", "MemoryBytes", "Pids"},
	"swarm.Resources":               {"NanoCPUs", "MemoryBytes"},
	"swarm.RestartPolicy":           {"Condition", "Delay", "MaxAttempts", "Window"},
	"swarm.Placement":               {"Constraints", "Preferences", "MaxReplicas", "Platforms"},
	"swarm.PlacementPreference":     {"Spread"},
	"swarm.SpreadOver":              {"SpreadDescriptor"},
	"swarm.Platform":                {"Architecture", "OS"},
	"swarm.NetworkAttachmentConfig": {"Target", "Aliases", "DriverOpts"},
	"swarm.ContainerSpec": {
		"Image", "Labels", "Command", "Args", "Hostname", "Env", "Dir", "User", "Groups", "Privileges", "Init",
		"StopSignal", "TTY", "OpenStdin", "ReadOnly", "Mounts", "StopGracePeriod", "Healthcheck", "Hosts", "DNSConfig",
		"Secrets", "Configs", "Isolation", "CapabilityDrop", "Ulimits", "OomScoreAdj",
		"Sysctls", // nobody may set others than those of the task's own namespaces
	},
	"swarm.Privileges":                {"NoNewPrivileges", "Seccomp", "AppArmor"},
	"swarm.SeccompOpts":               {"Mode"},
	"swarm.AppArmorOpts":              {"Mode"},
	"swarm.DNSConfig":                 {"Nameservers", "Search", "Options"},
	"swarm.SecretReference":           {"File", "SecretID", "SecretName"},
	"swarm.ConfigReference":           {"File", "ConfigID", "ConfigName"},
	"swarm.SecretReferenceFileTarget": {"Name", "UID", "GID", "Mode"},
	"swarm.ConfigReferenceFileTarget": {"Name", "UID", "GID", "Mode"},
	"v1.HealthcheckConfig":            {"Test", "Interval", "Timeout", "StartPeriod", "StartInterval", "Retries"},
	"units.Ulimit":                    {"Name", "Hard", "Soft"},
	"mount.Mount": {
		"Type", "Source", "Target", "ReadOnly", "Consistency", "VolumeOptions", "TmpfsOptions",
	},
	"mount.VolumeOptions": {"NoCopy", "Labels", "Subpath", "DriverConfig"},
	"mount.TmpfsOptions":  {"SizeBytes", "Mode", "Options"},
	"mount.Driver":        {"Name"},

	"swarm.NetworkSpec": {
		"Annotations", "DriverConfiguration", "IPv6Enabled", "Internal", "Attachable", "IPAMOptions", "Scope",
	},
	"swarm.IPAMOptions": {"Driver", "Configs"},
	"swarm.IPAMConfig":  {"Subnet", "Range", "Gateway"},

	"swarm.SecretSpec": {"Annotations", "Data", "Templating"},

	"container.ExecCreateRequest": {
		"User", "Tty", "ConsoleSize", "AttachStdin", "AttachStderr", "AttachStdout", "DetachKeys", "Env", "WorkingDir",
		"Cmd",
	},
}

// refusedFields has the fields that only admins may set, with their names for people.
var refusedFields = map[string]string{
	"swarm.TaskSpec.PluginSpec":              "a plugin",
	"swarm.TaskSpec.NetworkAttachmentSpec":   "a network attachment task",
	"swarm.Resources.GenericResources":       "devices (--generic-resource)",
	"swarm.ContainerSpec.CapabilityAdd":      "added capabilities (--cap-add, cap_add)",
	"swarm.Privileges.CredentialSpec":        "a credential spec",
	"swarm.Privileges.SELinuxContext":        "SELinux options",
	"swarm.SeccompOpts.Profile":              "a seccomp profile",
	"swarm.ConfigReference.Runtime":          "a credential spec",
	"mount.Mount.BindOptions":                "a bind mount",
	"mount.Mount.ImageOptions":               "an image mount",
	"mount.Mount.ClusterOptions":             "a cluster volume",
	"mount.Driver.Options":                   "volume driver options (volume-opt, driver_opts)",
	"swarm.NetworkSpec.Ingress":              "an ingress network",
	"swarm.NetworkSpec.ConfigFrom":           "--config-from",
	"swarm.SecretSpec.Driver":                "a secret driver",
	"container.ExecCreateRequest.Privileged": "--privileged",
}

// refusedField returns the name for people of the first field below v that is set and not allowed, "" if there is none.
func refusedField(v reflect.Value) string {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return refusedField(v.Elem())
	case reflect.Slice, reflect.Array, reflect.Map:
		if isPlain(v.Type().Elem()) {
			return ""
		}
		for _, element := range v.Seq2() {
			if name := refusedField(element); name != "" {
				return name
			}
		}
	case reflect.Struct:
		for i := 0; i < v.NumField() && !isPlain(v.Type()); i++ {
			if name := refusedIn(v.Type(), v.Type().Field(i).Name, v.Field(i)); name != "" {
				return name
			}
		}
	}
	return ""
}

func refusedIn(t reflect.Type, field string, value reflect.Value) string {
	switch {
	case slices.Contains(allowedFields[t.String()], field):
		return refusedField(value)
	case isUnset(value):
		return ""
	}
	return cmp.Or(refusedFields[t.String()+"."+field], t.Name()+"."+field)
}

// isPlain reports whether values of the type have no fields to class.
func isPlain(t reflect.Type) bool {
	return t.Kind() <= reflect.Complex128 || t.Kind() == reflect.String || strings.HasPrefix(t.String(), "netip.")
}

// isUnset reports whether a field asks for nothing. Clients send empty lists and objects for what was left out.
func isUnset(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Pointer: // an object without fields says something by being there
		return v.IsNil() || v.Elem().Kind() == reflect.Struct && v.Elem().NumField() > 0 && v.Elem().IsZero()
	}
	return v.IsZero()
}
