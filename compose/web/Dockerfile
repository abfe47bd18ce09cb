# The demo application. It gets haop's code, with the Django kit, as a file of the stack.
FROM python:3.15-slim
ENV PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=/dev/shm/code
WORKDIR /app
COPY requirements.txt ./
RUN pip install --no-cache-dir --requirement requirements.txt
COPY . ./
USER 1000
EXPOSE 8000
# The timeout includes the start of the check, which takes seconds on a busy machine.
HEALTHCHECK --interval=5s --timeout=30s --start-period=300s CMD ["python", "-IS", "alive.py"]
ENTRYPOINT ["sh", "-c", "python -m zipfile --extract /run/secrets/haop.zip $PYTHONPATH && exec \"$@\"", "sh"]
CMD ["sh", "start.sh"]
