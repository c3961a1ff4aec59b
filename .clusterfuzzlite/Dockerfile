# The image in which ClusterFuzzLite builds the targets: https://google.github.io/clusterfuzzlite/
FROM gcr.io/oss-fuzz-base/base-builder-rust:v1
# The compiler of the image may be older than `rust-version` in Cargo.toml. The sanitizer needs a nightly one, with its sources.
RUN rustup toolchain install nightly --profile minimal --component rust-src
ENV RUSTUP_TOOLCHAIN=nightly
COPY . $SRC/quorate
WORKDIR $SRC/quorate
COPY .clusterfuzzlite/build.sh $SRC/
