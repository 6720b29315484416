package api

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// fieldLimits holds the limits of single fields by "Type.Field", followed by "[]" for the elements of a list or map
// and by "{}" for the keys of a map. Any other field has the limit of its type, so a new field is bounded from the
// start.
var fieldLimits = map[string]*Limit{
	"ReplicatedService.Replicas":                    &LimitReplicas,
	"ReplicatedJob.MaxConcurrent":                   &LimitReplicas,
	"ReplicatedJob.TotalCompletions":                &LimitReplicas,
	"ContainerSpec.Command[]":                       &LimitArgument,
	"ContainerSpec.Args[]":                          &LimitArgument,
	"ContainerSpec.Env[]":                           &LimitArgument,
	"ContainerSpec.Hostname":                        &LimitName,
	"ContainerSpec.OomScoreAdj":                     &LimitOOMScore,
	"Ulimit.Hard":                                   &LimitOrUnset,
	"Ulimit.Soft":                                   &LimitOrUnset,
	"ResourceRequirements.SwapBytes":                &LimitOrUnset,
	"ResourceRequirements.MemorySwappiness":         &LimitOrUnset,
	"RestartPolicy.MaxAttempts":                     &LimitMaxAttempts,
	"TaskSpec.Networks":                             &LimitAttachments,
	"NetworkAttachmentConfig.Aliases":               &LimitAliases,
	"NetworkAttachmentConfig.Aliases[]":             &LimitName,
	"EndpointSpec.Ports":                            &LimitPorts,
	"PortConfig.Name":                               &LimitName,
	"IPAMOptions.Configs":                           &LimitSubnets,
	"DispatcherConfig.HeartbeatPeriod":              &LimitHeartbeat,
	"CAConfig.NodeCertExpiry":                       &LimitCertificate,
	"OrchestrationConfig.TaskHistoryRetentionLimit": &LimitHistory,
	"RaftConfig.SnapshotInterval":                   &LimitSnapshotEntries,
	"RaftConfig.LogEntriesForSlowFollowers":         &LimitSnapshotEntries,
	"RaftConfig.KeepOldSnapshots":                   &LimitOldSnapshots,
	"SecretSpec.Data":                               &LimitSecret,
	"ConfigSpec.Data":                               &LimitConfig,
}

// CheckLimits returns an Invalid error that names the field if a value is outside its limits. It checks only what
// users specify, not what planners and nodes have added. stored is the object as it is, nil for a new one: what it has
// outside the limits, in its specification or in the previous one, may stay (see CheckChange).
func CheckLimits(o, stored Object) error {
	if stored == nil {
		return CheckChange(limitRules, o)
	}
	accepted := []Object{stored}
	if s, ok := stored.(*Service); ok && s.PreviousSpec != nil {
		previous := *s
		previous.Spec = *s.PreviousSpec
		accepted = append(accepted, &previous)
	}
	return CheckChange(limitRules, o, accepted...)
}

// limitRules checks every field that a user specifies, and the sizes of the whole.
func limitRules(r *Refusals, o Object) {
	spec, _ := o.ObjectSpec()
	if spec == nil {
		return
	}
	switch o := o.(type) {
	case *Network:
		fieldRules("AuxAddress")(r, o.Reserved)
	case *Cluster:
		fieldRules("DefaultAddrPool")(r, o.DefaultAddrPool)
	}
	fieldRules("")(r, spec)
	if f, ok := o.(FileObject); ok { // contents have limits of their own
		content := f.Content()
		content.Data = nil
		spec = content
	}
	whole := strings.TrimSpace(fmt.Sprintf("the specification of %s %s", o.ObjectKind(), o.ObjectName()))
	totalRule(r, &LimitObject, whole, 1, spec)
	if s, ok := o.(*Service); ok {
		productRules(r, s)
	}
}

// margin is the part of a size that another field may add while the size is above its limit: 1/margin.
const margin = 100

// totalRule checks the size of so many copies of v, as JSON.
func totalRule(r *Refusals, l *Limit, what string, copies int64, v any) {
	raw, err := json.Marshal(v)
	if err != nil {
		r.Add(l.What, what, Errorf(Invalid, "%s: %w", what, err))
		return
	}
	size := copies * int64(len(raw))
	r.Add(l.What, Total{size, l.Most / margin}, l.Check(what, size))
}

// productRules checks the limits on products of two fields of a service.
func productRules(r *Refusals, s *Service) {
	replicas := int64(min(s.MostReplicas(), uint64(LimitReplicas.Most)))
	if replicas == 0 {
		return
	}
	totalRule(r, &LimitTaskBytes, fmt.Sprintf("%d times the task template", replicas), replicas, &s.Spec.TaskTemplate)
	if p := s.Spec.TaskTemplate.RestartPolicy; p != nil && p.MaxAttempts != nil {
		attempts := replicas * int64(min(*p.MaxAttempts, uint64(LimitMaxAttempts.Most)))
		r.Add(LimitAttempts.What, Total{Value: attempts}, LimitAttempts.Check("Replicas times MaxAttempts", attempts))
	}
}

// CheckFields returns an Invalid error if any value in v, at whatever depth, is outside its limits. at is the name of
// v in errors.
func CheckFields(at string, v any) error { return CheckChange(fieldRules(at), v) }

// fieldRules returns the rules for every value in a value with the name at.
func fieldRules(at string) func(*Refusals, any) {
	return func(r *Refusals, v any) {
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
			return nil // go on: another refusal may be newer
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
		return checkText(at, text, &LimitName)
	}
	switch v.Kind() {
	case reflect.Struct:
		return nil
	case reflect.Slice, reflect.Array, reflect.Map:
		if isBytes(v) {
			return limitOf(key, &LimitText).Check(at, int64(v.Len()))
		}
		return limitOf(key, &LimitList).Check("the number of "+at, int64(v.Len()))
	case reflect.String:
		return checkText(at, v.String(), limitOf(key, &LimitText))
	case reflect.Float32, reflect.Float64:
		if f := v.Float(); math.IsNaN(f) || math.IsInf(f, 0) {
			return Errorf(Invalid, "%s is not a number", at)
		}
		return nil
	}
	return checkNumber(at, key, v)
}

func checkText(at, text string, limit *Limit) error {
	switch {
	case !utf8.ValidString(text):
		return Errorf(Invalid, "%s is not valid UTF-8", at)
	case strings.Contains(text, "\x00"):
		return Errorf(Invalid, "%s has a zero byte, which ends texts in Linux", at)
	}
	return limit.Check(at, int64(len(text)))
}

func checkNumber(at, key string, v reflect.Value) error {
	def := &LimitNumber
	if v.Type() == reflect.TypeFor[time.Duration]() {
		def = &LimitDuration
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

func limitOf(key string, otherwise *Limit) *Limit {
	if l := fieldLimits[key]; l != nil {
		return l
	}
	return otherwise
}
