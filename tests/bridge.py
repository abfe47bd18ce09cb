"""The address at which containers reach a test's servers."""

import socket

import psutil


def docker_bridge():
    return next(each.address for each in psutil.net_if_addrs()["docker0"] if each.family is socket.AF_INET)
