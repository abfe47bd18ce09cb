#!/bin/sh
echo "beside $NODES"
exec sleep infinity
