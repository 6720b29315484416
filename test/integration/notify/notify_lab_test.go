//go:build lab

package notify

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/test/framework/inbox"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

func TestCrashingServiceIsReportedOnce(t *testing.T) {
	l := labtest.Up(t, lab.Config{Hosts: 1, Dir: "/run/shoal-notify", Prefix: "noti", Subnet: "10.97.63.0/24"},
		"whoami.tar")
	h := l.Hosts()[0]
	in, err := inbox.Listen(l.Outside(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	printed := ""
	// expect runs netctl with the URL as its input. A failure appends its exit status to the output.
	expect := func(arguments, want string) error {
		cmd := exec.CommandContext(t.Context(), labtest.Program(t, "netctl"), strings.Fields(arguments)...)
		cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+h.Socket)
		cmd.Stdin = strings.NewReader("\ufeff" + in.URL + "/s3cret\r\n")
		out, err := cmd.CombinedOutput()
		if err != nil {
			out = append(out, err.Error()...)
		}
		printed += string(out)
		if !strings.Contains(string(out), want) {
			return errors.New("netctl " + arguments + " printed no " + want + ":\n" + string(out))
		}
		return nil
	}
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	await := func(what string, check func() error) { labtest.Eventually(t, time.Minute, what, check) }

	await("a target", func() error { return expect("notify add --delay 10s phone -", "with the format json") })
	must(expect("notify add Phone -", "already exists"),
		expect("notify add --heartbeat alive -", "with the format heartbeat"),
		expect("notify "+in.URL+"/s3cret", "unknown command"),
		expect("notify mute alive", "pause the check"),
		expect("notify test alive", "400 Bad Request: check the URL, its credentials and the format\nexit status 1"),
		expect("notify mute --for 2d phone", "is muted"), expect("notify ls", "muted until"),
		expect("notify unmute phone", "is active"), expect("notify ls --format json", `"Cluster": "h1"`),
		expect("notify test phone", "accepted"), in.Has(api.AlertEvent, ""))
	await("the failing heartbeat", func() error { return expect("status", "Notifications to alive") })
	must(expect("notify rm alive", "alive"),
		expect("service create -d --name web --restart-delay 3s shoal/whoami:latest exit 3", ""))
	await("the message", func() error { return in.Has(api.AlertFiring, problem.TaskCrashLoop) })
	must(l.StopDaemon(t.Context(), h), l.StartDaemon(t.Context(), h), l.Ready(t.Context()),
		expect("service rm web", "web"))
	await("the end", func() error { return in.Has(api.AlertResolved, problem.TaskCrashLoop) })

	var alerts []api.Alert
	for _, a := range in.Alerts() {
		if a.Code == problem.TaskCrashLoop {
			alerts = append(alerts, a)
		}
	}
	if len(alerts) != 2 || alerts[0].Title != "web keeps failing" || !strings.Contains(alerts[0].Reason, "(3)") ||
		!strings.Contains(alerts[0].Advice, "docker service logs web") {
		t.Errorf("received %+v", alerts)
	}
	logged, err := os.ReadFile(h.LogFile())
	if err != nil || strings.Contains(printed+string(logged), "s3cret") {
		t.Errorf("the URL is visible (%v):\n%s\n%s", err, printed, logged)
	}
}
