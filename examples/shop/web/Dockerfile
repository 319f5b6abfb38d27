FROM python:3.15-slim
COPY requirements.txt /app/
RUN pip install --no-cache-dir --disable-pip-version-check -r /app/requirements.txt
COPY app.py releases.toml /app/
RUN chmod -R a+rX /app
ARG RELEASE
ENV RELEASE=$RELEASE
CMD ["python", "/app/app.py", "serve"]
