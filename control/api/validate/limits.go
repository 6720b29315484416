package validate

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"shoal/control/api"
)

// fieldLimits holds the limits of single fields by "Type.Field", followed by "[]" for the elements of a list or map
// and by "{}" for the keys of a map. Any other field has the limit of its type, so a new field is bounded from the
// start.
var fieldLimits = map[string]*api.Limit{
	"ReplicatedService.Replicas":                    &api.LimitReplicas,
	"ReplicatedJob.MaxConcurrent":                   &api.LimitReplicas,
	"ReplicatedJob.TotalCompletions":                &api.LimitReplicas,
	"ContainerSpec.Command[]":                       &api.LimitArgument,
	"ContainerSpec.Args[]":                          &api.LimitArgument,
	"ContainerSpec.Env[]":                           &api.LimitArgument,
	"ContainerSpec.Hostname":                        &api.LimitName,
	"ContainerSpec.OomScoreAdj":                     &api.LimitOOMScore,
	"Ulimit.Hard":                                   &api.LimitOrUnset,
	"Ulimit.Soft":                                   &api.LimitOrUnset,
	"ResourceRequirements.SwapBytes":                &api.LimitOrUnset,
	"ResourceRequirements.MemorySwappiness":         &api.LimitOrUnset,
	"RestartPolicy.MaxAttempts":                     &api.LimitMaxAttempts,
	"TaskSpec.Networks":                             &api.LimitAttachments,
	"NetworkAttachmentConfig.Aliases":               &api.LimitAliases,
	"NetworkAttachmentConfig.Aliases[]":             &api.LimitName,
	"EndpointSpec.Ports":                            &api.LimitPorts,
	"PortConfig.Name":                               &api.LimitName,
	"IPAMOptions.Configs":                           &api.LimitSubnets,
	"DispatcherConfig.HeartbeatPeriod":              &api.LimitHeartbeat,
	"CAConfig.NodeCertExpiry":                       &api.LimitCertificate,
	"OrchestrationConfig.TaskHistoryRetentionLimit": &api.LimitHistory,
	"RaftConfig.SnapshotInterval":                   &api.LimitSnapshotEntries,
	"RaftConfig.LogEntriesForSlowFollowers":         &api.LimitSnapshotEntries,
	"RaftConfig.KeepOldSnapshots":                   &api.LimitOldSnapshots,
	"SecretSpec.Data":                               &api.LimitSecret,
	"ConfigSpec.Data":                               &api.LimitConfig,
}

// Limits returns an Invalid error that names the field if a value is outside its limits. It checks only what
// users specify, not what planners and nodes have added. stored is the object as it is, nil for a new one: what it has
// outside the limits, in its specification or in the previous one, may stay (see Change).
func Limits(o, stored api.Object) error {
	if stored == nil {
		return Change(limitRules, o)
	}
	accepted := []api.Object{stored}
	if s, ok := stored.(*api.Service); ok && s.PreviousSpec != nil {
		previous := *s
		previous.Spec = *s.PreviousSpec
		accepted = append(accepted, &previous)
	}
	return Change(limitRules, o, accepted...)
}

// limitRules checks every field that a user specifies, and the sizes of the whole.
func limitRules(r *Violations, o api.Object) {
	spec, _ := o.ObjectSpec()
	if spec == nil {
		return
	}
	switch o := o.(type) {
	case *api.Network:
		fieldRules("AuxAddress")(r, o.Reserved)
	case *api.Cluster:
		fieldRules("DefaultAddrPool")(r, o.DefaultAddrPool)
	}
	fieldRules("")(r, spec)
	if f, ok := o.(api.FileObject); ok { // contents have limits of their own
		content := f.Content()
		content.Data = nil
		spec = content
	}
	whole := strings.TrimSpace(fmt.Sprintf("the spec size of %s %s", o.ObjectKind(), o.ObjectName()))
	totalRule(r, &api.LimitObject, whole, 1, spec)
	if s, ok := o.(*api.Service); ok {
		productRules(r, s)
	}
}

// margin is the part of a size that another field may add while the size is above its limit: 1/margin.
const margin = 100

// totalRule checks the size of so many copies of v, as JSON.
func totalRule(r *Violations, l *api.Limit, what string, copies int64, v any) {
	raw, err := json.Marshal(v)
	if err != nil {
		r.Add(l.What, what, api.Errorf(api.Invalid, "%s: %w", what, err))
		return
	}
	size := copies * int64(len(raw))
	r.Add(l.What, Total{size, l.Most / margin}, l.Check(what, size))
}

// productRules checks the limits on products of two fields of a service.
func productRules(r *Violations, s *api.Service) {
	replicas := int64(min(s.MostReplicas(), uint64(api.LimitReplicas.Most)))
	if replicas == 0 {
		return
	}
	totalRule(r, &api.LimitTaskBytes, fmt.Sprintf("the size of %d copies of the task template",
		replicas), replicas, &s.Spec.TaskTemplate)
	if p := s.Spec.TaskTemplate.RestartPolicy; p != nil && p.MaxAttempts != nil {
		attempts := replicas * int64(min(*p.MaxAttempts, uint64(api.LimitMaxAttempts.Most)))
		r.Add(api.LimitAttempts.What, Total{Value: attempts}, api.LimitAttempts.Check("Replicas times MaxAttempts",
			attempts))
	}
}

// Fields returns an Invalid error if any value in v, at whatever depth, is outside its limits. at is the name of
// v in errors.
func Fields(at string, v any) error { return Change(fieldRules(at), v) }

// fieldRules returns the rules for every value in a value with the name at.
func fieldRules(at string) func(*Violations, any) {
	return func(r *Violations, v any) {
		_ = walk(at, "", reflect.ValueOf(v), func(at, key string, v reflect.Value) error {
			err := checkLimit(at, key, v)
			if err == nil {
				return nil
			}
			if isList(v) {
				r.Add(key, Total{Value: int64(v.Len())}, err)
			} else {
				r.Add(key, v.Interface(), err)
			}
			return nil // go on: another violation may be newer
		})
	}
}

func isList(v reflect.Value) bool {
	lists := []reflect.Kind{reflect.Slice, reflect.Array, reflect.Map}
	return slices.Contains(lists, v.Kind()) && !isBytes(v) && !isText(v)
}

func checkLimit(at, key string, v reflect.Value) error {
	if isText(v) {
		text, err := textOf(at, v)
		if err != nil {
			return err
		}
		return checkText(at, text, &api.LimitName)
	}
	switch v.Kind() {
	case reflect.Struct:
		return nil
	case reflect.Slice, reflect.Array, reflect.Map:
		if isBytes(v) {
			return limitOf(key, &api.LimitText).Check(at, int64(v.Len()))
		}
		return limitOf(key, &api.LimitList).Check("the number of "+at, int64(v.Len()))
	case reflect.String:
		return checkText(at, v.String(), limitOf(key, &api.LimitText))
	case reflect.Float32, reflect.Float64:
		if f := v.Float(); math.IsNaN(f) || math.IsInf(f, 0) {
			return api.Errorf(api.Invalid, "%s is not a number", at)
		}
		return nil
	}
	return checkNumber(at, key, v)
}

func checkText(at, text string, limit *api.Limit) error {
	switch {
	case !utf8.ValidString(text):
		return api.Errorf(api.Invalid, "%s is not valid UTF-8", at)
	case strings.Contains(text, "\x00"):
		return api.Errorf(api.Invalid, "%s must not contain a NUL byte", at)
	}
	return limit.Check(at, int64(len(text)))
}

func checkNumber(at, key string, v reflect.Value) error {
	def := &api.LimitNumber
	if v.Type() == reflect.TypeFor[time.Duration]() {
		def = &api.LimitDuration
	}
	switch {
	case v.CanInt() && v.Int() == 0:
		return nil // not set
	case v.CanInt():
		return limitOf(key, def).Check(at, v.Int())
	case v.CanUint():
		return limitOf(key, def).Check(at, int64(min(v.Uint(), math.MaxInt64)))
	}
	return nil
}

func limitOf(key string, otherwise *api.Limit) *api.Limit {
	if l := fieldLimits[key]; l != nil {
		return l
	}
	return otherwise
}
