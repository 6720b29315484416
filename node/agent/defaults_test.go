package agent

import (
	"reflect"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/logopts"
	"shoal/node/runtime"
)

// TestDefaults: a task's own choices take precedence over its node's settings.
func TestDefaults(t *testing.T) {
	files := runtime.Ulimit{Name: "nofile", Soft: 1, Hard: 2}
	locks := runtime.Ulimit{Name: "memlock", Soft: -1, Hard: -1}
	c := Config{Defaults: func() Defaults {
		return Defaults{
			Ulimits: []runtime.Ulimit{files, locks}, NoNewPrivileges: true, Init: true,
			Log: &swarm.Driver{Name: "json-file", Options: map[string]string{
				"max-size": "5m", "max-file": "4", "cache-max-file": "9",
			}},
		}
	}}
	own, no := runtime.Ulimit{Name: "nofile", Soft: 5, Hard: 6}, false
	for name, tt := range map[string]struct {
		log     *swarm.Driver
		init    *bool
		ulimits []runtime.Ulimit
		want    runtime.Container
	}{
		"a task that chooses nothing": {want: runtime.Container{
			Ulimits: []runtime.Ulimit{files, locks}, NoNewPrivileges: true, Init: true,
			LogLimits: logopts.Limits{MaxSize: 5e6, MaxFiles: 4},
		}},
		"a task that chooses": {
			log: &swarm.Driver{Options: map[string]string{"max-file": "2"}}, init: &no, ulimits: []runtime.Ulimit{own},
			want: runtime.Container{
				Ulimits: []runtime.Ulimit{own, locks}, NoNewPrivileges: true,
				LogLimits: logopts.Limits{MaxSize: 5e6, MaxFiles: 2},
			},
		},
		"a task whose output goes elsewhere": {log: &swarm.Driver{Name: "syslog"}, init: &no, want: runtime.Container{
			Ulimits: []runtime.Ulimit{files, locks}, NoNewPrivileges: true,
			LogLimits: logopts.Limits{
				MaxFiles: 9, Driver: &swarm.Driver{Name: "syslog", Options: map[string]string{}},
			},
		}},
		"a task with another log driver": {log: &swarm.Driver{Name: "none"}, init: &no, want: runtime.Container{
			Ulimits: []runtime.Ulimit{files, locks}, NoNewPrivileges: true, LogLimits: logopts.Limits{Discard: true},
		}},
	} {
		task := &api.Task{}
		task.Spec.ContainerSpec, task.Spec.LogDriver = &swarm.ContainerSpec{Init: tt.init}, tt.log
		got := runtime.Container{Ulimits: tt.ulimits}
		if c.setDefaults(&got, task); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s:\n%+v, want\n%+v", name, got, tt.want)
		}
	}
}
