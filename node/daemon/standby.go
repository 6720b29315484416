package daemon

import (
	"context"
	"path/filepath"
	"sync"

	"shoal/control/store"
	"shoal/node/offsite"
	"shoal/node/standby"
)

func (d *Daemon) openStandbys() (*standby.Keeper, error) {
	cfg := standby.Config{
		Volumes: d.volumes, DiskLimit: d.cfg.BusyAt.Disk, RequestReport: d.requestReport, Logger: d.cfg.Logger,
	}
	if d.host.Freezer != nil {
		cfg.Freezer = d.host.Freezer
	}
	cfg.BeforeTake = func(ctx context.Context, id string) error { return d.uploads.Abort(ctx, id) }
	keeper, err := standby.New(cfg)
	if err != nil {
		return nil, err
	}
	d.uploads, err = offsite.New(context.Background(), offsite.Config{
		TasksDir: filepath.Join(d.path("agent"), "tasks"), Standbys: keeper, Volumes: d.volumes,
		Stop:  d.host.Runtime.Stop,
		State: func(ctx context.Context) (*store.View, error) { return d.cluster.Snapshot(ctx) },
	})
	if err != nil {
		d.cfg.Logger.Error("failed to stop a backup whose standby copies may change", "error", err)
	}
	return keeper, nil
}

func (n *member) runStandbys(ctx context.Context) {
	var uploads sync.WaitGroup
	defer uploads.Wait()
	uploads.Go(func() { n.d.uploads.Run(ctx, n.cfg.State.NodeID, n.agent.Assigned, n.d.cfg.Logger) })
	n.d.standbys.Run(ctx, standby.Member{
		NodeID: n.cfg.State.NodeID, Assigned: n.agent.Assigned, Post: n.peerClient.Post,
		FetchImage: moverNode{n}.FetchImage, OutdatedVolumes: n.agent.OutdatedVolumes,
	})
}
