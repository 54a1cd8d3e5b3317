package link

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/varve-net/varve/internal/x/durable"
)

// SecretsPath returns the file with the secrets of HTTP rules. It is beside the proxy's socket, and so on no disk.
func SecretsPath(socket string) string { return socket + ".secrets" }

// WriteSecrets replaces the file with values by NAMESPACE/NAME. Without any, it removes the file.
func WriteSecrets(path string, values map[string]string) error {
	if len(values) > 0 {
		return durable.Replace(path, 0o600, func(w io.Writer) error { return json.NewEncoder(w).Encode(values) })
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// ReadSecrets returns no values if the file is missing. The error has no part of a value.
func ReadSecrets(path string) (values map[string]string, _ error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return map[string]string{}, nil
	}
	if err == nil && json.Unmarshal(data, &values) != nil {
		return nil, errors.New(path + ": is damaged")
	}
	return values, err
}
