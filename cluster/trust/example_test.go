package trust_test

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/cluster/trust"
)

// Opens a credential, for api.WithCredentials. The program follows the file, so a renewal needs no restart.
func Example() {
	path, remove := createCertificate("anna")
	defer remove()

	credentials, err := trust.Open(path)
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println("calls as", credentials.ID())

	// Output:
	// calls as anna
}

// createCertificate stands for `varve certificate create`.
func createCertificate(id string) (path string, remove func()) {
	dir := must(os.MkdirTemp("", "varve"))
	authority := must(trust.NewAuthority())
	key := must(trust.NewKey())
	certificate := must(authority.Issue(key.Public(), id, nil, time.Hour))
	path = filepath.Join(dir, id+".pem")
	if err := trust.Save(path, must(key.Bundle(certificate, authority.Certificate()))); err != nil {
		log.Fatal(err)
	}
	return path, func() { _ = os.RemoveAll(dir) } // it is a temporary directory
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
