package labels

import (
	"strings"
	"testing"
	"time"
)

func scheduleOf(t *testing.T, text, zone string) *Cron {
	t.Helper()
	labels := map[string]string{Schedule: text}
	if zone != "" {
		labels[ScheduleZone] = zone
	}
	p, err := Parse(labels)
	if err != nil {
		t.Fatal(err)
	}
	return p.Schedule()
}

// TestNext follows schedules over the days on which the clocks of two zones change.
func TestNext(t *testing.T) {
	rows := []struct {
		name, text, zone, after string
		want                    []string
	}{
		{"UTC without a zone", "0 3 * * *", "", "2026-01-01T03:00:00Z", []string{"2026-01-02T03:00:00Z"}},
		{"as the day begins there", "0 3 * * *", "Asia/Tokyo", "2026-01-01T00:00:00Z",
			[]string{"2026-01-02T03:00:00+09:00"}},
		{"descriptors", "@every 90s", "", "2026-01-01T00:00:00Z",
			[]string{"2026-01-01T00:01:30Z", "2026-01-01T00:03:00Z"}},
		{"Berlin leaves 02:30 out", "30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z",
			[]string{"2026-03-29T03:00:00+02:00", "2026-03-30T02:30:00+02:00"}},
		{"New York too, several times", "0,30 2 * * *", "America/New_York", "2026-03-08T00:00:00-05:00",
			[]string{"2026-03-08T03:00:00-04:00", "2026-03-09T02:00:00-04:00"}},
		{"02:30 comes twice in Berlin", "30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z",
			[]string{"2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"}},
		{"01:30 comes twice in New York", "30 1 * * *", "America/New_York", "2026-10-31T12:00:00Z",
			[]string{"2026-11-01T01:30:00-04:00", "2026-11-02T01:30:00-05:00"}},
		{"made in the second turn of that hour", "30 1 * * *", "America/New_York", "2026-11-01T01:10:00-05:00",
			[]string{"2026-11-02T01:30:00-05:00"}},
		{"every hour goes on", "0 * * * *", "Europe/Berlin", "2026-10-25T01:30:00+02:00",
			[]string{"2026-10-25T02:00:00+02:00", "2026-10-25T02:00:00+01:00", "2026-10-25T03:00:00+01:00"}},
		{"every hour in spring", "30 * * * *", "Europe/Berlin", "2026-03-29T01:00:00+01:00",
			[]string{"2026-03-29T01:30:00+01:00", "2026-03-29T03:30:00+02:00"}},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			s := scheduleOf(t, row.text, row.zone)
			at, err := time.Parse(time.RFC3339, row.after)
			if err != nil {
				t.Fatal(err)
			}
			for _, want := range row.want {
				at = s.Next(at)
				if got := at.Format(time.RFC3339); got != want {
					t.Fatalf("got %s, want %s", got, want)
				}
			}
		})
	}
}

// TestNextRises: in a year of hours, in zones that change their clocks by an hour, half an hour and not at all, the
// next time is always later, and of a daily job there is one a day.
func TestNextRises(t *testing.T) {
	for _, zone := range []string{"Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "UTC"} {
		for _, text := range []string{"30 2 * * *", "15 1 * * *", "0 0 * * *"} {
			s := scheduleOf(t, text, zone)
			times := map[time.Time]bool{}
			begin := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
			for hour := range 364*24 + 1 {
				after := begin.Add(time.Duration(hour) * time.Hour)
				next := s.Next(after)
				if !next.After(after) || next.Sub(after) > 25*time.Hour+30*time.Minute {
					t.Fatalf("%s in %s: %s comes after %s", text, zone, next, after)
				}
				times[next.UTC()] = true
			}
			if len(times) != 365 {
				t.Errorf("%s in %s: %d times in 365 days", text, zone, len(times))
			}
		}
	}
}

func TestScheduleRefusals(t *testing.T) {
	rows := map[string]map[string]string{
		Schedule: {
			"":                        "invalid schedule",
			"0 3 * *":                 "minute, hour, day of month, month, day of week",
			"0 25 * * *":              "invalid schedule",
			"TZ=UTC 0 3 * * *":        "use the label shoal.schedule.timezone",
			"CRON_TZ=x":               "use the label shoal.schedule.timezone",
			"@every 1s":               "the minimum interval is 5s",
			"@reboot":                 "invalid schedule",
			"0 0 30 2 *":              "never runs",
			strings.Repeat("1,", 600): "the maximum is 1000",
		},
		ScheduleZone:    {"Local": "unknown time zone", "": "unknown time zone", "Berlin": "such as Europe/Berlin"},
		ScheduleOverlap: {"queue": "use skip, replace or allow"},
		DependsOn: {"": "invalid service name", "db,, web": "invalid service name",
			"db,db": "db is listed twice"},
	}
	for label, values := range rows {
		for value, want := range values {
			_, err := Parse(map[string]string{label: value})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s=%s: got %v, want ...%s...", label, value, err, want)
			}
		}
	}
}
