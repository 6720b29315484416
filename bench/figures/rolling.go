package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/testbed"
)

const rollingReplicas = 8

// rolling updates a service repeatedly, with the orders stop-first and start-first in turn. Meanwhile clients send
// rate requests a second, over new and over persistent connections.
func rolling(ctx context.Context, l *lab.Lab, updates, rate int) error {
	s, err := testbed.Open(ctx, l, rollingReplicas)
	if s != nil {
		defer s.Close(ctx)
	}
	if err != nil {
		return err
	}
	s.StartLoad(ctx, rate, slices.Concat(s.Routes(", one-shot", load.Asker), s.Routes(", keep-alive", load.KeepAlive)))
	defer s.Prober.Stop()
	var took []time.Duration
	for i := range updates {
		began := time.Now()
		if err := s.Update(ctx, i); err != nil {
			return err
		}
		took = append(took, time.Since(began))
		fmt.Printf("update %2d: completed after %s, %d requests so far\n", i+1, load.Round(took[i]),
			len(s.Prober.Samples()))
	}
	s.Prober.Stop()
	fmt.Println("an update of", rollingReplicas, "tasks:", distribution(took))
	return testbed.Account(s.Prober)
}
