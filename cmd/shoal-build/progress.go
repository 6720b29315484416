package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	controlapi "github.com/moby/buildkit/api/services/control"
	"google.golang.org/protobuf/proto"
)

// progress writes the answer of /build: BuildKit's own messages for clients that know them, otherwise lines as the
// classic builder printed them, which scripts and docker-py read. One goroutine may use it at a time.
type progress struct {
	to              http.ResponseWriter
	quiet, buildkit bool
	// told has the lines that were sent, since BuildKit reports a step several times.
	told map[string]bool
}

// send ignores errors: a client that has gone cancels its build.
func (p *progress) send(message map[string]any) {
	_ = json.NewEncoder(p.to).Encode(message)
	_ = http.NewResponseController(p.to).Flush()
}

func (p *progress) text(format string, args ...any) {
	p.send(map[string]any{"stream": fmt.Sprintf(format, args...)})
}

func (p *progress) once(step, line string) {
	if !p.told[step+line] {
		p.told[step+line] = true
		p.text("%s\n", line)
	}
}

// stepName matches names such as "[2/3] RUN make" and "[build  2/13] RUN make". It leaves out the digest behind the
// image of FROM, which docker-py would take for the id of what was built.
var stepName = regexp.MustCompile(`(?s)^\[(?:\S+ )* *(\d+/\d+)\] (?:(FROM [^@]*)@.*|(.*))`)

// asUsuallyWritten takes from a FROM what BuildKit has added to the image's name.
func asUsuallyWritten(from string) string {
	from = strings.NewReplacer("FROM docker.io/library/", "FROM ", "FROM docker.io/", "FROM ").Replace(from)
	return strings.TrimSuffix(from, ":latest")
}

func (p *progress) report(s *controlapi.StatusResponse) {
	if p.buildkit {
		if raw, err := proto.Marshal(s); err == nil {
			p.send(map[string]any{"id": "moby.buildkit.trace", "aux": raw})
		}
		return
	}
	if p.quiet {
		return
	}
	for _, v := range s.Vertexes {
		m := stepName.FindStringSubmatch(v.Name)
		if m == nil || v.Started == nil {
			continue
		}
		p.once(v.Digest, "Step "+m[1]+" : "+asUsuallyWritten(m[2])+m[3])
		if v.Cached && m[2] == "" {
			p.once(v.Digest, " ---> Using cache")
		}
	}
	for _, l := range s.Logs {
		if l.Stream == 2 {
			p.text("\x1b[91m%s\x1b[0m", l.Msg) // the classic builder's stderr is red
		} else {
			p.text("%s", l.Msg)
		}
	}
}

var exited = regexp.MustCompile(`(?s)process (".*") did not complete successfully: exit code: (\d+)`)

// failed ends the answer with an error. The CLI exits with the code of a command that has failed.
func (p *progress) failed(text string) {
	detail := map[string]any{}
	if m := exited.FindStringSubmatch(text); m != nil && !p.buildkit {
		if command, err := strconv.Unquote(m[1]); err == nil {
			text = fmt.Sprintf("The command '%s' returned a non-zero code: %s", command, m[2])
			detail["code"] = json.Number(m[2])
		}
	}
	detail["message"] = text
	p.send(map[string]any{"errorDetail": detail, "error": text})
}

func (p *progress) finished(id string, tags []string) {
	switch {
	case id == "": // the result went to the client
	case p.buildkit:
		p.send(map[string]any{"id": "moby.image.id", "aux": map[string]string{"ID": id}})
		if p.quiet { // the docker CLI prints only this text
			p.text("%s\n", id)
		}
	case p.quiet:
		p.send(map[string]any{"aux": map[string]string{"ID": id}})
		p.text("%s\n", id)
	default:
		p.send(map[string]any{"aux": map[string]string{"ID": id}})
		p.text("Successfully built %.12s\n", strings.TrimPrefix(id, "sha256:"))
		for _, tag := range tags {
			if !strings.Contains(tag[strings.LastIndex(tag, "/")+1:], ":") {
				tag += ":latest"
			}
			p.text("Successfully tagged %s\n", tag)
		}
	}
}
