package logopts

import (
	"reflect"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestLogLimitsOf(t *testing.T) {
	options := func(texts ...string) map[string]string {
		out := map[string]string{}
		for _, text := range texts {
			name, value, _ := strings.Cut(text, "=")
			out[name] = value
		}
		return out
	}
	driver := func(name string, texts ...string) *swarm.Driver {
		return &swarm.Driver{Name: name, Options: options(texts...)}
	}
	for _, tt := range []struct {
		driver    *swarm.Driver
		want      Limits
		complaint string
	}{
		{nil, Limits{}, ""},
		{&swarm.Driver{Name: "json-file"}, Limits{}, ""},
		{&swarm.Driver{Options: options("max-size=10m")}, Limits{MaxSize: 10e6, MaxFiles: 1}, ""},
		{&swarm.Driver{Options: options("max-size=10k", "max-file=3", "mode=blocking", "compress=TRUE")},
			Limits{MaxSize: 10e3, MaxFiles: 3, Compress: true}, ""},
		{&swarm.Driver{Options: options("max-file=7", "mode=non-blocking", "max-buffer-size=4m")},
			Limits{MaxFiles: 7, Buffer: 4 << 20}, ""},
		{&swarm.Driver{Options: options("mode=non-blocking")}, Limits{Buffer: 1e6}, ""},
		{&swarm.Driver{Options: options("labels=a,b", "env-regex=^APP_", "tag={{.Name}}/{{lower .ImageName}}")},
			Limits{Driver: driver("json-file", "labels=a,b", "env-regex=^APP_",
				"tag={{.Name}}/{{lower .ImageName}}")}, ""},
		{&swarm.Driver{Name: "local"}, Limits{MaxSize: 20 << 20, MaxFiles: 5, Compress: true}, ""},
		{driver("local", "max-file=1"), Limits{MaxSize: 20 << 20, MaxFiles: 1}, ""},
		{driver("none", "max-size=1m"), Limits{Discard: true}, ""},
		{driver("journald", "tag=shop/{{.Name}}", "labels="),
			Limits{Driver: driver("journald", "tag=shop/{{.Name}}", "labels=")}, ""},
		{&swarm.Driver{Name: "syslog"}, Limits{Driver: driver("syslog")}, ""},
		{driver("syslog", "syslog-address=udp://[2001:db8::1]", "max-file=2", "syslog-facility=local7"),
			Limits{MaxFiles: 2, Driver: driver("syslog", "syslog-address=udp://[2001:db8::1]:514",
				"syslog-facility=local7")}, ""},
		{driver("gelf", "gelf-address=udp://192.0.2.1:12201", "cache-disabled=1"),
			Limits{Discard: true, Driver: driver("gelf", "gelf-address=udp://192.0.2.1:12201")}, ""},
		{driver("fluentd", "cache-max-size=1m", "cache-max-file=9", "cache-compress=true"),
			Limits{Driver: driver("fluentd"), MaxSize: 1e6, MaxFiles: 9, Compress: true}, ""},
		{driver("syslog", "syslog-address=192.0.2.1:514"), Limits{},
			"is not a valid address: use the form udp://HOST:514"},
		{driver("syslog", "syslog-facility=shop"), Limits{}, `"shop" is not a syslog facility`},
		{driver("syslog", "syslog-format=json"), Limits{},
			`"json" is not a valid value: use one of rfc3164, rfc5424`},
		{driver("journald", "syslog-format=rfc5424"), Limits{},
			"log driver journald has no option syslog-format: the supported options are cache-compress, "},
		{driver("journald", "tag={{.Secret}}"), Limits{}, "the fields Command, "},
		{driver("journald", "tag={{.ID"), Limits{}, "is not a valid tag"},
		{&swarm.Driver{Name: "gelf"}, Limits{}, "log driver gelf requires the option gelf-address"},
		{driver("gelf", "gelf-address=udp://192.0.2.1"), Limits{},
			"use the form udp://192.0.2.1:12201"},
		{&swarm.Driver{Name: "gcplogs"}, Limits{},
			`log driver "gcplogs" is not supported by this version: use awslogs, fluentd, gelf, `},
		{&swarm.Driver{Options: options("max-size=-1")}, Limits{}, `log option max-size: "-1" is not a valid size`},
		{&swarm.Driver{Options: options("max-file=0")}, Limits{}, `log option max-file: "0"`},
		{&swarm.Driver{Options: options("max-file=101")}, Limits{}, `log option max-file: "101"`},
		{&swarm.Driver{Options: options("max-buffer-size=4m")}, Limits{}, "requires mode=non-blocking"},
		{&swarm.Driver{Options: options("max-size=1m", "compress=true")}, Limits{}, "set max-file=2"},
		{&swarm.Driver{Options: options("maxsize=1m")}, Limits{},
			"json-file has no option maxsize: the supported options are "},
	} {
		got, err := LimitsOf(tt.driver)
		if tt.complaint == "" && (err != nil || !reflect.DeepEqual(got, tt.want)) {
			t.Errorf("%+v gives %+v %v, want %+v", tt.driver, got, err, tt.want)
		}
		if tt.complaint != "" && (err == nil || !strings.Contains(err.Error(), tt.complaint)) {
			t.Errorf("%+v: %v, want %s", tt.driver, err, tt.complaint)
		}
	}
}
