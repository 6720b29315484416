package netsync

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"shoal/overlay/endpoint"
)

func TestSavePause(t *testing.T) {
	for _, tt := range []struct {
		size       int
		took, want time.Duration
	}{
		{1000, time.Millisecond, savePauseMin},
		{1000, 20 * time.Millisecond, 200 * time.Millisecond},
		{saveRateMax, 20 * time.Millisecond, time.Second},
		{10 * saveRateMax, 20 * time.Millisecond, savePauseMax},
	} {
		if got := savePause(tt.size, tt.took); got != tt.want {
			t.Errorf("%d bytes in %s: the pause is %s, want %s", tt.size, tt.took, got, tt.want)
		}
	}
}

func TestEndpointsAreSavedAfterAFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, table := filepath.Join(t.TempDir(), "missing"), endpoint.New("a", 1)
		table.Merge(endpoint.Delta{Records: []endpoint.Record{endpoint.New("b", 1).Set("t1", endpoint.Value{})}})
		failures := 0
		ctx, cancel := context.WithCancel(t.Context())
		go SaveEndpoints(ctx, dir, table, func(error) { failures++ })
		time.Sleep(3*savePauseMax + time.Millisecond)
		mkdirErr := os.Mkdir(dir, 0o700)
		time.Sleep(savePauseMax)
		_, err := os.Stat(filepath.Join(dir, endpointsFile))
		cancel()
		synctest.Wait()
		if mkdirErr != nil || err != nil || failures != 1 {
			t.Errorf("%d failures were reported, and the table was not saved: %v, %v", failures, mkdirErr, err)
		}
	})
}

func TestEndpointsSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	other, table := endpoint.New("b", 1), endpoint.New("a", 1)
	r := other.Set("t1", endpoint.Value{ServiceID: "web"})
	table.Merge(endpoint.Delta{Records: []endpoint.Record{r}})
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // the last state is still written
	SaveEndpoints(ctx, dir, table, func(err error) { t.Error(err) })

	next := endpoint.New("a", 2)
	next.Hold()
	if err := LoadEndpoints(dir, next); err != nil {
		t.Fatal(err)
	}
	if _, known := next.View().Record("b", "t1"); !known {
		t.Error("the other node's task is forgotten")
	}
	if err := os.WriteFile(filepath.Join(dir, endpointsFile), []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := LoadEndpoints(dir, endpoint.New("a", 3)); err == nil {
		t.Error("a damaged file was believed")
	}
	if err := LoadEndpoints(t.TempDir(), endpoint.New("a", 3)); err != nil {
		t.Errorf("a first start: %v", err)
	}
}
