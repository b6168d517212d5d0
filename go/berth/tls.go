package berth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
)

// reloadingTLS loads its settings for each new connection, so that a client outlives its CA and its certificate.
type reloadingTLS struct {
	credentials.TransportCredentials
	load func() (*tls.Config, error)
	last atomic.Pointer[tls.Config]
}

func newReloadingTLS(first *tls.Config, load func() (*tls.Config, error)) *reloadingTLS {
	transport := &reloadingTLS{TransportCredentials: credentials.NewTLS(first), load: load}
	transport.last.Store(first)
	return transport
}

func (r *reloadingTLS) ClientHandshake(
	ctx context.Context, authority string, conn net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	// Files are replaced one after the other. While they are unusable, the last settings stay.
	if settings, err := r.load(); err == nil {
		r.last.Store(settings)
	}
	return credentials.NewTLS(r.last.Load()).ClientHandshake(ctx, authority, conn)
}

func (r *reloadingTLS) Clone() credentials.TransportCredentials {
	return newReloadingTLS(r.last.Load(), r.load)
}

// loadTLS reads the CA, and the client certificate if there is one.
func (config Config) loadTLS() (*tls.Config, error) {
	ca, err := os.ReadFile(config.CAFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA file %s: %w", config.CAFile, err)
	}
	settings, err := trusting(ca)
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA file %s: %w", config.CAFile, err)
	}
	if config.CertFile != "" {
		pair, err := tls.LoadX509KeyPair(config.CertFile, config.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("cannot read the certificate %s with the key %s: %w", config.CertFile, config.KeyFile, err)
		}
		settings.Certificates = []tls.Certificate{pair}
	}
	return settings, nil
}

// trusting returns the TLS settings that accept only the CAs in a PEM text.
func trusting(pem []byte) (*tls.Config, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, errors.New("it has no PEM certificate")
	}
	return &tls.Config{RootCAs: roots}, nil
}
