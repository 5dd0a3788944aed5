# The image of a node. Build it in the directory of the unpacked archive, which contains all files:
#
#     docker build --tag pangolin-cluster .
#
# compose.yaml shows how to run it.
FROM scratch
COPY image/ /
COPY usr/share/doc/ /usr/share/doc/
COPY usr/bin/ /usr/bin/
# The connector that sites download from the node.
COPY usr/lib/pangolin/ /usr/lib/pangolin/
ENV PATH=/usr/bin
# Here and not in compose.yaml, because podman-compose would run the check with a shell.
HEALTHCHECK --interval=10s --start-period=90s CMD ["/usr/bin/pangolinctl", "status", "--timeout", "3s"]
ENTRYPOINT ["/usr/bin/pangolind"]
CMD ["run"]
