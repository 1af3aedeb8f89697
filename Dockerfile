# The container image for flowyarn's Kubernetes pods:
#   docker build -t flowyarn:$(python -c 'import flowyarn.version as v; print(v.__version__)') .
# Jobs can import the packages in this image. To add more, use `FROM flowyarn:VERSION` and
# `pip install`. The Python version (3.11 to 3.14) must match the clients that submit jobs.
ARG PYTHON=3.14
# The full image has the C compiler that flowyarn's optional extensions need.
FROM python:${PYTHON} AS build
COPY . /source
RUN pip install --no-cache-dir --prefix=/installed "/source[kafka,kubernetes]"

FROM python:${PYTHON}-slim
COPY --from=build /installed /usr/local
RUN useradd --uid 9999 --create-home flow
USER 9999
WORKDIR /home/flow
