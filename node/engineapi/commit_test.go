package engineapi

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/events"

	"shoal/node/runtime"
)

func TestChanges(t *testing.T) {
	for change, want := range map[string]string{
		`ENV PATH=/x:$PATH A="b c" D='$e'`:    `"Env":["PATH=/x:/bin","A=b c","D=$e"]`,
		`ENV A b "c" \$d`:                     `"A=b c $d"`,
		`env A=${NO:-$PATH} B=${PATH:+x} C=`:  `"A=/bin","B=x","C="`,
		"LABEL a=1 \\\n \"b c\"=2\nUSER anna": `"Labels":{"a":"1","b c":"2"}`,
		`ENTRYPOINT ["/a"]`:                   `"Entrypoint":["/a"],"WorkingDir"`,
		"CMD x y\nENTRYPOINT [\"/a\"]":        `"Entrypoint":["/a"],"Cmd":["/bin/sh","-c","x y"]`,
		`EXPOSE 80 53-54/udp`:                 `{"53/udp":{},"54/udp":{},"80/tcp":{}}`,
		`WORKDIR app`:                         `"WorkingDir":"/srv/app"`,
		`VOLUME ["/a b"]`:                     `"Volumes":{"/a b":{}}`,
		`ONBUILD RUN x`:                       `"OnBuild":["RUN x"]`,
		`HEALTHCHECK --retries=2 CMD a  b`:    `{"Test":["CMD-SHELL","a  b"],"Retries":2}`,
		`HEALTHCHECK NONE`:                    `{"Test":["NONE"]}`,
		`RUN x`:                               "RUN is not a valid change command",
		`USER`:                                "has no value",
		`ENV A`:                               `invalid value "A": use NAME=VALUE`,
		`ENV A="b`:                            "missing closing quote",
		`ENV A=${B%c}`:                        "invalid variable",
		`EXPOSE http`:                         `invalid port "http"`,
		`STOPSIGNAL SIGNONE`:                  `--change "STOPSIGNAL SIGNONE": `,
		`HEALTHCHECK --interval=3 CMD a`:      "--interval requires a duration",
		`HEALTHCHECK curl`:                    "requires NONE, or CMD",
	} {
		var config dockerspec.DockerOCIImageConfig
		config.Env, config.Cmd, config.WorkingDir = []string{"PATH=/bin"}, []string{"old"}, "/srv"
		err := applyChanges(&config, []string{change})
		got, _ := json.Marshal(config)
		if err != nil {
			got = []byte(err.Error())
		}
		if !strings.Contains(string(got), want) {
			t.Errorf("%s: %s, want %s", change, got, want)
		}
	}
}

// TestCommit: the image has the container's settings, but not those that make it a task. The container is paused
// meanwhile, unless the client says no.
func TestCommit(t *testing.T) {
	h := newHost(t)
	h.container("c1", "one", map[string]string{runtime.LabelTask: "t1", "tier": "front"}, "word")
	for pause, want := range map[string][]events.Action{
		"1": {events.ActionPause, events.ActionUnPause, events.ActionTag, events.ActionCommit},
		"0": {events.ActionTag, events.ActionCommit},
	} {
		since := time.Now()
		q := url.Values{"container": {"one"}, "repo": {"kept"}, "tag": {pause}, "pause": {pause}, "author": {"anna"},
			"comment": {"why"}, "changes": {"USER web"}}
		if code, text := h.send("POST", "/commit?"+q.Encode(), nil); code != http.StatusCreated {
			t.Fatalf("%d %s", code, text)
		}
		i, err := h.runtime.Image(t.Context(), "kept:"+pause)
		if err != nil || i.Author != "anna" || i.Comment != "why" || i.User != "web" || i.StopSignal != "" ||
			!slices.Equal(i.Cmd, []string{"word"}) || len(i.Labels) != 1 || i.Labels["tier"] != "front" {
			t.Errorf("%+v: %v", i, err)
		}
		past, _, stop := h.events.listen(since)
		stop()
		var got []events.Action
		for _, m := range past {
			got = append(got, m.Action)
		}
		if c, err := h.runtime.Get(t.Context(), "c1"); err != nil || c.Paused || !slices.Equal(got, want) {
			t.Errorf("pause=%s: paused %t after %q: %v", pause, c.Paused, got, err)
		}
	}
	for query, want := range map[string]int{
		"": 400, "container=nope": 404, "container=one&repo=UPPER": 400, "container=one&changes=RUN+x": 400,
	} {
		if code, text := h.send("POST", "/commit?"+query, nil); code != want {
			t.Errorf("%s: %d %s", query, code, text)
		}
	}
}

// TestPruneFreesWhatWasReclaimable: docker system df and docker image prune --all count a shared layer alike.
func TestPruneFreesWhatWasReclaimable(t *testing.T) {
	h := newHost(t)
	h.container("c1", "one", nil)
	if code, text := h.send("POST", "/commit?container=one", nil); code != http.StatusCreated {
		t.Fatalf("%d %s", code, text)
	}
	var usage struct{ ImageUsage struct{ Reclaimable int64 } }
	var pruned struct{ SpaceReclaimed int64 }
	h.call("GET", "/v1.52/system/df", &usage)
	h.call("POST", "/images/prune?"+filter("dangling", "false"), &pruned)
	if pruned.SpaceReclaimed == 0 || pruned.SpaceReclaimed != usage.ImageUsage.Reclaimable {
		t.Errorf("%+v after %+v", pruned, usage)
	}
}
