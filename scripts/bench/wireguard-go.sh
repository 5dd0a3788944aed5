# shellcheck shell=bash
# For `source`: sets $WIREGUARD_GO_BIN to a current wireguard-go, which it builds once with Go. The version of Debian 12 does not
# move packets in batches, so a comparison with it would flatter our tunnels.

WIREGUARD_GO_VERSION=0.0.0-20261024220952-b3bc704ef0ee

if [[ -z ${WIREGUARD_GO_BIN:-} && " $* " != *" --help "* ]]; then
    wireguard_go="${PANGOLIN_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/pangolin-ci}/wireguard-go-$WIREGUARD_GO_VERSION"
    if [[ -x $wireguard_go/wireguard ]] ||
        GOBIN="$wireguard_go" CGO_ENABLED=0 PATH="$PATH:/usr/local/go/bin" go install "golang.zx2c4.com/wireguard@v$WIREGUARD_GO_VERSION"; then
        export WIREGUARD_GO_BIN="$wireguard_go/wireguard"
    else
        echo "note: can't build wireguard-go; continuing with Debian's, which is much slower"
    fi
fi
echo "wireguard-go: ${WIREGUARD_GO_BIN:-from Debian}"
