package berth

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
)

const accountFolder = "/var/run/secrets/kubernetes.io/serviceaccount/"

// readCAAgain is the least time between two requests for the CA.
const readCAAgain = 10 * time.Second

// InCluster returns a client for the release "berth" in a namespace. The client calls with this Pod's own token, so
// the Pod mounts nothing. The chart needs the values askers and ordinaryTokens.
func InCluster(ctx context.Context, namespace string) (*Client, error) {
	config, err := InClusterConfig(ctx, namespace, "berth")
	if err != nil {
		return nil, err
	}
	return NewClient(config)
}

// InClusterConfig is like [InCluster], for a Service with another name or a Config that you want to change.
// It reads Berth's address and CA from the API server. The CA is read again when the client connects anew.
func InClusterConfig(ctx context.Context, namespace, name string) (Config, error) {
	configMap := name + "-connection"
	data, err := readConfigMap(ctx, namespace, configMap)
	if err != nil {
		return Config{}, fmt.Errorf("cannot read the ConfigMap %s/%s: %w", namespace, configMap, err)
	}
	if data["address"] == "" || data["ca.crt"] == "" {
		return Config{}, fmt.Errorf("the ConfigMap %s/%s needs the keys address and ca.crt", namespace, configMap)
	}
	first, err := trusting([]byte(data["ca.crt"]))
	if err != nil {
		return Config{}, fmt.Errorf("cannot read ca.crt of the ConfigMap %s/%s: %w", namespace, configMap, err)
	}
	transport := newReloadingTLS(first, inBackground(first, func() (*tls.Config, error) {
		data, err := readConfigMap(context.Background(), namespace, configMap)
		if err != nil {
			return nil, err
		}
		return trusting([]byte(data["ca.crt"]))
	}))
	return Config{
		Target:      data["address"],
		TokenFile:   accountFolder + "token",
		DialOptions: []grpc.DialOption{grpc.WithTransportCredentials(transport)},
	}, nil
}

// inBackground returns a loader that answers with the last settings, and fetches those for a later connection.
// So no connection to Berth waits for the API server.
func inBackground(first *tls.Config, fetch func() (*tls.Config, error)) func() (*tls.Config, error) {
	var last atomic.Pointer[tls.Config]
	last.Store(first)
	due := time.NewTimer(readCAAgain)
	return func() (*tls.Config, error) {
		select {
		case <-due.C:
			go func() {
				defer due.Reset(readCAAgain)
				if settings, err := fetch(); err == nil {
					last.Store(settings)
				}
			}()
		default:
		}
		return last.Load(), nil
	}
}

// readConfigMap does without client-go, so that this module forces no version of it on a controller.
func readConfigMap(ctx context.Context, namespace, name string) (map[string]string, error) {
	host := os.Getenv("KUBERNETES_SERVICE_HOST")
	token, tokenErr := os.ReadFile(accountFolder + "token")
	ca, caErr := os.ReadFile(accountFolder + "ca.crt")
	if host == "" || tokenErr != nil || caErr != nil {
		return nil, errors.New("this is no Pod with a ServiceAccount token: use NewClient with Berth's address")
	}

	address := url.URL{
		Scheme: "https",
		Host:   net.JoinHostPort(host, os.Getenv("KUBERNETES_SERVICE_PORT")),
		Path:   "/api/v1/namespaces/" + namespace + "/configmaps/" + name,
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	settings, err := trusting(ca)
	if err != nil {
		return nil, fmt.Errorf("cannot read %sca.crt: %w", accountFolder, err)
	}
	transport := &http.Transport{TLSClientConfig: settings, DisableKeepAlives: true}
	client := http.Client{Transport: transport, Timeout: defaultTryTimeout}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	switch response.StatusCode {
	case http.StatusOK:
		var configMap struct{ Data map[string]string }
		err := json.NewDecoder(response.Body).Decode(&configMap)
		return configMap.Data, err
	case http.StatusForbidden, http.StatusNotFound:
		return nil, errors.New("check Berth's namespace, and add this Pod's ServiceAccount to the chart value askers")
	default:
		return nil, fmt.Errorf("the API server answers %s", response.Status)
	}
}
