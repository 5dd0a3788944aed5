"""The implementation of scripts/release.sh."""
