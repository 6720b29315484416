package metrics

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/store"
)

var (
	desiredReplicas = gauge("shoal_service_desired_replicas", "Tasks that a service should run.", "service")
	runningReplicas = gauge("shoal_service_running_replicas", "Running tasks of a service.", "service")
	taskRestarts    = counter("shoal_service_task_restarts_total",
		"Tasks that exited or were rejected, and whose restart condition requires a replacement.", "service")
	jobSuccess = gauge("shoal_job_last_success_timestamp_seconds",
		"Unix time at which a cron job last completed, or 0.", "service")
	jobDue = gauge("shoal_job_due_timestamp_seconds",
		"Unix time of a cron job's first scheduled run after its last success.", "service")
	problems = gauge("shoal_problems", "Open problems, as netctl status lists them.", "code", "severity")

	diskSize       = gauge("shoal_disk_size_bytes", "Size of a file system that the node uses.", "path")
	diskFree       = gauge("shoal_disk_free_bytes", "Free space, without the blocks reserved for root.", "path")
	diskInodes     = gauge("shoal_disk_inodes", "Inodes of a file system, or 0 if it has no fixed number.", "path")
	diskFreeInodes = gauge("shoal_disk_free_inodes", "Free inodes of a file system.", "path")
)

// Committed counts the task restarts in a commit. The stored task history is too short to derive them at a scrape.
func (m *Metrics) Committed(batch store.Batch) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range batch.Changes {
		if s, ok := c.Old.(*api.Service); ok && c.New == nil {
			delete(m.restarts, s.ID)
		}
		old, _ := c.Old.(*api.Task)
		t, _ := c.New.(*api.Task)
		if old != nil && t != nil && old.Alive() && old.ShouldRun() && isRestarted(batch.At, t) &&
			batch.View.Service(t.ServiceID) != nil {
			m.restarts[t.ServiceID]++
		}
	}
}

func isRestarted(now time.Time, t *api.Task) bool {
	state := t.Status.State
	return (state == swarm.TaskStateFailed || state == swarm.TaskStateRejected ||
		state == swarm.TaskStateComplete && t.JobIteration == nil) && orchestrate.RestartAllowed(now, t, nil)
}

func (m *Metrics) restartsOf(serviceID string) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.restarts[serviceID]
}

func (o out) cluster(s *Sources, restartsOf func(serviceID string) uint64) {
	rows := s.Overview()
	for _, row := range rows.Services {
		service := s.Manager.Service(row.ID)
		if service == nil { // it was just created
			continue
		}
		o.put(taskRestarts, float64(restartsOf(row.ID)), row.Name)
		if service.IsJob() {
			o.job(service)
			continue
		}
		if row.Running < row.Desired && !service.PerNode() {
			row.Desired -= min(finishedSlots(s.Manager, service), row.Desired)
		}
		o.put(desiredReplicas, float64(row.Desired), row.Name)
		o.put(runningReplicas, float64(row.Running), row.Name)
	}
	open := map[[2]string]int{}
	for _, p := range rows.Problems {
		open[[2]string{string(p.Code), string(p.Severity)}]++
	}
	for labels, n := range open {
		o.put(problems, float64(n), labels[:]...)
	}
}

// finishedSlots counts the replicas that succeeded and are not meant to restart, such as a database migration. They
// must not look like an outage.
func finishedSlots(v *store.View, s *api.Service) (n uint64) {
	for _, slot := range orchestrate.Slots(s, v.TasksByService(s.ID)) {
		if t := slot.Newest(); t.Status.State == swarm.TaskStateComplete && !isRestarted(t.Status.Timestamp, t) {
			n++
		}
	}
	return n
}

func (o out) job(s *api.Service) {
	schedule := s.Schedule()
	if schedule == nil {
		return
	}
	success := s.LastSuccess().EndedAt
	o.put(jobSuccess, float64(max(success.Unix(), 0)), s.Spec.Name)
	since := slices.MaxFunc([]time.Time{success, s.CreatedAt, s.Job.ScheduledSince}, time.Time.Compare)
	if due := schedule.Next(since); !due.IsZero() {
		o.put(jobDue, float64(due.Unix()), s.Spec.Name)
	}
}

func (o out) disks(s *Sources) {
	for _, f := range s.Disks {
		o.put(diskSize, float64(f.Size), f.Path)
		o.put(diskFree, float64(f.Free), f.Path)
		o.put(diskInodes, float64(f.Inodes), f.Path)
		o.put(diskFreeInodes, float64(f.FreeInodes), f.Path)
	}
}
