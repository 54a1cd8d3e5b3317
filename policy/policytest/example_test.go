package policytest_test

import (
	"context"
	"fmt"
	"log"

	"github.com/varve-net/varve/policy/policytest"
)

func ExampleRun() {
	report, err := policytest.Run(context.Background(), []string{"testdata/example/db.jsonl"}, policytest.Options{})
	if err != nil {
		log.Fatal(err)
	}
	for _, result := range report.Results {
		fmt.Println(result.Case, result.Outcome)
	}
	// Output: closed-db pass
}
